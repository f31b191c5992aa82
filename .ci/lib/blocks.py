"""Extracts the shell blocks that CI should run from Markdown pages into numbered files.

Usage: blocks.py PAGE... FOLDER. The blocks of several pages are numbered in one sequence.
A block is extracted if the line `<!-- ci: run -->` precedes its ```sh fence, with only blank lines in between.
A ```text block directly below it holds the output to wait for, and is written to a file ending in .want.
The marker `<!-- ci: run in parallel -->` adds a file ending in .parallel.
Prints the number of blocks. Fails if a page has no marked blocks, a marker has no block, or a fence is not closed.
"""

import pathlib
import sys

MARK = "<!-- ci: run -->"
PARALLEL = "<!-- ci: run in parallel -->"


def blocks(lines):
    """Returns a dictionary for each block that maps file suffixes to lines."""
    found, current, marked, other, closed = [], None, 0, False, -1
    for number, line in enumerate(lines, 1):
        text = line.strip()
        if current is not None:
            if text == "```":
                current, closed = None, number
            else:
                current.append(line)
        elif other:
            other = text != "```"
        elif text == "```text" and number == closed + 1:
            current = found[-1][".sh.want"] = []
        elif text in (MARK, PARALLEL):
            if marked:
                raise SystemExit("line %d: marker without a block" % marked)
            marked = number
            found.append({".sh.parallel": []} if text == PARALLEL else {})
        elif text.startswith("```"):
            if marked and text != "```sh":
                raise SystemExit("line %d: the block after %s must open with ```sh" % (number, MARK))
            current = found[-1].setdefault(".sh", []) if marked else None
            other = not marked
            marked = 0
        elif text and marked:
            raise SystemExit("line %d: marker without a block" % marked)
    if marked:
        raise SystemExit("line %d: marker without a block" % marked)
    if current is not None or other:
        raise SystemExit("a code fence is left open")
    return found


def main():
    *pages, folder = map(pathlib.Path, sys.argv[1:])
    found = []
    for page in pages:
        of_page = blocks(page.read_text(encoding="utf-8").splitlines())
        if not of_page:
            raise SystemExit("%s: no block is marked with %s" % (page, MARK))
        found += of_page
    for number, block in enumerate(found, 1):
        for suffix, lines in block.items():
            (folder / ("block-%02d%s" % (number, suffix))).write_text("\n".join(lines) + "\n", encoding="utf-8")
    print(len(found))


main()
