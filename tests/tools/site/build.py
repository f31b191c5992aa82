"""Builds or serves the documentation site. Run it through .ci/site.sh, which installs the tools.

The pages are written for GitHub, where they can link to any file of the repository. Zensical sees only one folder, so
it gets a temporary copy, in which links to unpublished files lead to GitHub. .ci/lib/links.py checks those.
"""

import argparse
import contextlib
import os
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
import time
from fnmatch import fnmatch
from pathlib import Path

import yaml

CONFIG = Path("docs/site.yml")
THEME = Path(__file__).parent / "theme"
LOGO = Path(__file__).resolve().parents[3] / "ops/console/assets/icon.svg"
MERMAID_FILES = ["dist/mermaid.tiny.js", "LICENSE", "THIRD_PARTY_NOTICES"]
ZENSICAL = [sys.executable, "-m", "zensical"]

# Code is matched first and left alone, because Go's Do[T](ctx) looks like a link.
CODE_OR_LINK = re.compile(
    r"(?P<ticks>`+).+?(?P=ticks)|(?P<prefix>\]\(|^\[[^\]\n]+\]:[ ]+)(?P<target>[^)\s]+)",
    re.DOTALL | re.MULTILINE,
)


def nav_pages(entry):
    if isinstance(entry, str):
        return {entry}
    children = entry.values() if isinstance(entry, dict) else entry
    return {page for child in children for page in nav_pages(child)}


class Site:
    """Collects Zensical's input files and any errors that Zensical itself would not report."""

    def __init__(self, repo_url):
        self.repo_url = repo_url
        self.errors = []
        config = yaml.load(CONFIG.read_bytes(), yaml.BaseLoader)

        # This maps a path in the repository to its path on the site.
        self.published = {"README.md": "index.md"}
        excluded = [CONFIG.name, ".*", *config["extra"]["repository_only"]]
        for file in sorted(Path("docs").rglob("*")):
            name = file.relative_to("docs").as_posix()
            if file.is_file() and not any(fnmatch(name, pattern) for pattern in excluded):
                self.published[file.as_posix()] = name
        self.check_nav(nav_pages(config["nav"]))

        self.files = {f"docs/{name}": self.read(source) for source, name in self.published.items()}
        self.files["mkdocs.yml"] = CONFIG.read_bytes()

    def check_nav(self, listed):
        pages = {name for name in self.published.values() if name.endswith(".md")}
        self.errors += [f"{CONFIG}: add {name} to nav or repository_only" for name in sorted(pages - listed)]
        self.errors += [f"{CONFIG}: nav lists {name}, which does not exist" for name in sorted(listed - pages)]

    def read(self, source):
        content = Path(source).read_bytes()
        if not source.endswith(".md"):
            return content

        def replace(match):
            return match[0] if match["ticks"] else match["prefix"] + self.rewrite_link(source, match["target"])

        return CODE_OR_LINK.sub(replace, content.decode()).encode()

    def rewrite_link(self, source, target):
        if re.match(r"#|[a-z]+:", target):
            return target
        relative, separator, anchor = target.partition("#")
        path = posixpath.normpath(posixpath.join(posixpath.dirname(source), relative))
        if path in self.published:  # Zensical checks the anchor.
            folder = posixpath.dirname(self.published[source]) or "."
            return posixpath.relpath(self.published[path], folder) + separator + anchor
        view = "tree" if Path(path).is_dir() else "blob"
        return f"{self.repo_url}/{view}/main/{path}{separator}{anchor}"

    def write(self, project):
        """Writes only the files that have changed, because each write makes the server reload."""
        for name, content in self.files.items():
            file = project / name
            if not file.exists() or file.read_bytes() != content:
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(content)


def copy_theme(project, mermaid):
    shutil.copytree(THEME, project / "theme")
    shutil.copy(LOGO, project / "theme")
    (project / "theme/mermaid").mkdir()
    for name in MERMAID_FILES:
        shutil.copy(mermaid / name, project / "theme/mermaid")


def build(project, repo_url, output):
    site = Site(repo_url)
    site.write(project)
    result = subprocess.run([*ZENSICAL, "build", "--strict"], cwd=project)
    if site.errors or result.returncode != 0:
        sys.exit("\n".join([*site.errors, "the site was not built"]))
    shutil.copytree(project / "site", output, dirs_exist_ok=True)


def serve(project, repo_url, port):
    """Serves the site with live reload. Errors are reported but not fatal, since a page may be half written."""
    Site(repo_url).write(project)
    server = subprocess.Popen([*ZENSICAL, "serve", "--dev-addr", f"127.0.0.1:{port}"], cwd=project)
    reported = []
    try:
        while server.poll() is None:
            with contextlib.suppress(FileNotFoundError):  # Some editors remove a file while they save it.
                site = Site(repo_url)
                site.write(project)
                if site.errors != reported:
                    print(*site.errors, sep="\n", file=sys.stderr)
                    reported = site.errors
            time.sleep(1)
        sys.exit(server.returncode)
    except KeyboardInterrupt:
        pass
    finally:
        server.terminate()
        server.wait()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mermaid", type=Path, required=True, help="the folder of the npm package")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("build").add_argument("output", type=Path)
    commands.add_parser("serve").add_argument("port", type=int)
    args = parser.parse_args()

    repo_url = os.environ.setdefault("REPO_URL", "https://github.com/claimonce/claimonce")
    with tempfile.TemporaryDirectory(prefix="claimonce-site-") as folder:
        project = Path(folder)
        copy_theme(project, args.mermaid)
        if args.command == "build":
            build(project, repo_url, args.output)
        else:
            serve(project, repo_url, args.port)


if __name__ == "__main__":
    main()
