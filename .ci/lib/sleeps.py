"""Reports each Go test that calls time.Sleep but never enters a synctest bubble, either itself or through a helper.

Helpers are matched by name, without type information, so a helper that sleeps is reported only if nothing in its
directory enters a bubble. The check misses a test that sleeps before or after its bubble.
"""

import collections
import pathlib
import re
import subprocess

COMMENT_OR_LITERAL = re.compile(r"""//.*|`[^`]*`|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])+'""")
DECLARATION = re.compile(r"^(?:func|var) (\([^)\n]*\) )?(\w+)(.*(?:\n(?:[\t)}].*)?$)*)", re.M)
ALIAS = re.compile(r"^\t()(\w+) += (\w+\.\w+)", re.M)  # in a var block
REFERENCE = re.compile(r"(?:\w*\.)?\w+")


def read_users():
    """Maps each name to the declarations that use it.

    A name is either "package.Identifier" or a pair of a directory and an identifier. Methods begin with a dot.
    """
    users = collections.defaultdict(set)
    listed = subprocess.check_output(["git", "grep", "--untracked", "-l", "", "--", "*test*.go"], text=True)
    for path in map(pathlib.Path, listed.splitlines()):
        folder = str(path.parent)
        code = COMMENT_OR_LITERAL.sub("", path.read_text(encoding="utf-8"))
        if not path.name.endswith("_test.go"):  # Other files may enter a bubble, but forbidigo checks their sleeps.
            code = code.replace("time.Sleep", "")
        for receiver, name, body in DECLARATION.findall(code) + ALIAS.findall(code):
            user = (folder, "." + name if receiver else name)
            for reference in set(REFERENCE.findall(body)):
                _, dot, identifier = reference.rpartition(".")
                users[folder, dot + identifier].add(user)
                if dot:
                    users[reference].add(user)
    return users


def entering_a_bubble(users):
    """Returns the declarations that use synctest.Test, directly or indirectly."""
    found, pending = set(), ["synctest.Test"]
    while pending:
        for folder, name in users[pending.pop()] - found:
            found.add((folder, name))
            pending += [(folder, name), pathlib.Path(folder).name + "." + name]
    return found


def main():
    users = read_users()
    in_bubble = entering_a_bubble(users)
    if not users["time.Sleep"]:
        raise SystemExit("found no test that sleeps, so this script no longer understands the code")
    folders_with_bubbles = {folder for folder, _ in in_bubble}
    real = [
        "sleeps in real time: %s: %s" % (folder, name)
        for folder, name in sorted(users["time.Sleep"] - in_bubble)
        if name.startswith(("Test", "Fuzz")) or folder not in folders_with_bubbles
    ]
    if real:
        raise SystemExit("\n".join(real))


main()
