#!/usr/bin/env python3
"""Compares the results of the previous release's tests with the expected differences.

Usage: compare.py DIRECTORY-OF-JUNIT-REPORTS
"""

import re
import sys
import tomllib
from pathlib import Path
from xml.etree import ElementTree

HERE = Path(__file__).parent
# The end-to-end tests in Rust, and those of the HTTP API.
SUITES = 2


def upgrade_notes() -> str:
    """Returns the section "When you upgrade" of the changelog's newest version, on one line."""
    newest = re.split(r"^## ", (HERE.parent.parent / "CHANGELOG.md").read_text(), flags=re.MULTILINE)[1]
    notes = newest.partition("### When you upgrade")[2].partition("\n### ")[0]
    return " ".join(notes.split())


def problems(directory: Path) -> list[str]:
    suites = [list(ElementTree.parse(report).iter("testcase")) for report in directory.rglob("*.xml")]
    if len(suites) != SUITES or not all(suites):
        return [f"{SUITES} suites must have run, but the reports have {[len(cases) for cases in suites]} tests"]
    failed = {
        case.attrib["name"]
        for cases in suites
        for case in cases
        if case.find("failure") is not None or case.find("error") is not None
    }
    expected: dict[str, str] = tomllib.loads((HERE / "differences.toml").read_text())
    notes = upgrade_notes()
    return [
        *(f"FAILED {name}: mend the program, or list the difference" for name in sorted(failed - expected.keys())),
        *(f"{name} does not fail; remove it from the differences" for name in sorted(expected.keys() - failed)),
        *(f'"When you upgrade" lacks the reason for {name}' for name in expected if expected[name] not in notes),
    ]


if __name__ == "__main__":
    sys.exit("\n".join(problems(Path(sys.argv[1]))) or None)
