"""Fails if a Markdown page links to a missing file or heading. Links to other sites are not followed."""

import pathlib
import re
import subprocess

LINK = re.compile(r"\[[^\]]*\]\(([^)\s]+)\)")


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


def main():
    broken = []
    for page in pages():
        if not page.exists():
            continue
        for target in LINK.findall(text_outside_fences(page)):
            path, _, anchor = target.partition("#")
            if "://" in path or path.startswith("mailto:"):
                continue
            linked = page.parent / path if path else page
            if not linked.exists() or (anchor and linked.suffix == ".md" and anchor not in anchors(linked)):
                broken.append("%s: %s" % (page, target))
    if broken:
        raise SystemExit("\n".join(broken))


main()
