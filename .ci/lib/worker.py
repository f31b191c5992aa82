"""Checks the JSON summary from examples/worker: every operation must have taken effect once, with none in flight."""

import json
import sys

# The bundled input has 1,031 refunds that must be paid. Comparing effects with operations is not enough, because a
# refund that is dead-lettered by mistake counts as neither.
WANT = {"operations": 1031, "effects": 1031, "double_effects": 0, "in_flight": 0}


def main():
    lines = [line for line in open(sys.argv[1], encoding="utf-8").read().splitlines() if line.strip()]
    if not lines:
        raise SystemExit("the worker printed nothing")
    try:
        summary = json.loads(lines[-1])
    except ValueError:
        raise SystemExit("the last line is not JSON: %s" % lines[-1])
    print(lines[-1])
    wrong = []
    for name, want in WANT.items():
        if summary.get(name) != want:
            wrong.append("%s is %r, want %d" % (name, summary.get(name), want))
    if wrong:
        raise SystemExit("; ".join(wrong))


main()
