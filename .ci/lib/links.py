"""Fails if a Markdown page links to a missing file or heading. Links to other sites are not followed."""

import pathlib
import re
import subprocess

# Inline code is matched first and ignored, because Go's Do[T](ctx) looks like a link.
CODE_OR_LINK = re.compile(r"(?P<ticks>`+).+?(?P=ticks)|(?:\]\(|^\[[^\]\n]+\]: +)(?P<target>[^)\s]+)", re.S | re.M)


def pages():
    listed = subprocess.run(["git", "ls-files", "-z", "*.md"], check=True, capture_output=True).stdout
    return [pathlib.Path(name) for name in listed.decode("utf-8").split("\0") if name]


def text_outside_fences(page):
    fenced, kept = False, []
    for line in page.read_text(encoding="utf-8").splitlines():
        if line.lstrip().startswith("```"):
            fenced = not fenced
        elif not fenced:
            kept.append(line)
    return "\n".join(kept)


def anchors(page):
    headings = re.findall(r"(?m)^#+ (.+)$", text_outside_fences(page))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def resolves(page, target):
    path, _, anchor = target.partition("#")
    linked = page.parent / path if path else page
    if not linked.exists() or not linked.resolve().is_relative_to(pathlib.Path.cwd()):
        return False
    return not anchor or linked.suffix != ".md" or anchor in anchors(linked)


def main():
    broken = []
    for page in filter(pathlib.Path.exists, pages()):
        for _, target in CODE_OR_LINK.findall(text_outside_fences(page)):
            if target and not re.match(r"[a-z]+:", target) and not resolves(page, target):
                broken.append("%s: %s" % (page, target))
    if broken:
        raise SystemExit("\n".join(broken))


main()
