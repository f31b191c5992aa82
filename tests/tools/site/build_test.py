"""Builds tiny sites with the real configuration, to check how links are rewritten and which mistakes fail a build."""

import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import build

REPO = "https://example.com/repo"
NAV = "nav: [index.md, keys.md, jobs.md]\n\n"


class BuildTest(unittest.TestCase):
    def build(self, changes):
        """Builds a valid repository with changes to its files. None removes a file."""
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        files = {
            build.CONFIG: re.sub(r"(?ms)^nav:.*?\n\n", NAV, build.CONFIG.read_text(encoding="utf-8")),
            "README.md": "# Front\n\n## Quick start\n\n[jobs](docs/jobs.md)\n",
            "docs/keys.md": "# Keys\n",
            "docs/jobs.md": "# Jobs\n\n## `redrive --all` & max_age\n",
            "docs/design.md": "# Decision\n",
            "store/doc.go": "",
            **{f"mermaid/{name}": "" for name in build.MERMAID_FILES},
            **changes,
        }
        for name, content in files.items():
            if content is not None:
                (self.root / name).parent.mkdir(parents=True, exist_ok=True)
                (self.root / name).write_text(content, encoding="utf-8")
        command = [sys.executable, build.__file__, "--mermaid", "mermaid", "build", "out"]
        env = {**os.environ, "REPO_URL": REPO}
        return subprocess.run(command, cwd=self.root, env=env, capture_output=True, text=True)

    def test_links_lead_to_the_site_or_the_repository(self):
        links = {
            "../README.md#quick-start": "../#quick-start",
            "jobs.md#redrive---all--max_age": "../jobs/#redrive---all--max_age",
            "../store": f"{REPO}/tree/main/store",
            "../store/doc.go": f"{REPO}/blob/main/store/doc.go",
            "design.md#decision": f"{REPO}/blob/main/docs/design.md#decision",
        }
        page = "# Keys\n\n```go\nDo[T](ctx)\n```\n\n`Do[T](ctx)` " + " ".join(f"[`a`]({link})" for link in links)
        result = self.build({"docs/keys.md": page})
        self.assertEqual(result.returncode, 0, result.stderr)
        html = (self.root / "out/keys/index.html").read_text(encoding="utf-8")
        for want in links.values():
            self.assertIn(f'href="{want}"', html)
        self.assertFalse((self.root / "out/design").exists())

    def test_mistakes_fail_the_build(self):
        for changes, want in [
            ({"docs/keys.md": "[a](#gone)"}, "anchor does not exist"),
            ({"docs/keys.md": "[a](jobs.md#gone)"}, "anchor does not exist"),
            ({"docs/new.md": "# New"}, "add new.md to nav"),
            ({"docs/jobs.md": None, "README.md": "# Front"}, "nav lists jobs.md"),
        ]:
            with self.subTest(changes):
                result = self.build(changes)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(want, result.stdout + result.stderr)


if __name__ == "__main__":
    unittest.main()
