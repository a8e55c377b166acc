#!/usr/bin/env python3
"""Prints the tests that failed in a section, and the command that repeats just those.

Usage: failures.py SECTION DIRECTORY-OF-JUNIT-REPORTS LOG
"""

import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree


def selector(report: Path, case: ElementTree.Element) -> str:
    """Returns the word that selects a test in `tests/run SECTION -- WORD`."""
    name = case.get("name", "")
    owner = case.get("classname", "")
    if report.stem in {"rust", "python", "java"}:
        # The conformance suite names each report after its driver.
        return f"{report.stem}:{name}"
    if report.stem.endswith(".js"):
        # The tests of a file build on each other, so the whole file is repeated.
        return f"tests/web/{report.stem}"
    if report.name.startswith("TEST-"):
        method = re.split(r"[\[(]", name)[0]
        return f"{owner.rpartition('.')[2]}#{method}".removesuffix("#")
    if file := case.get("file"):
        # pytest. A file that cannot be imported has no class name.
        classes = owner.split(".")[len(Path(file).parts) :]
        return "::".join([file, *classes, name]) if owner else file
    return name


def failed_tests(reports: Path) -> Iterator[tuple[str, str]]:
    """Yields the selector and the description of each failed test."""
    for report in reports.glob("*.xml"):
        try:
            cases = ElementTree.parse(report).iter("testcase")
        except ElementTree.ParseError:
            print(f"  {report} is incomplete")
            continue
        for case in cases:
            if case.find("failure") is not None or case.find("error") is not None:
                word = selector(report, case)
                yield word, f"{word}: {case.get('name')}" if word.endswith(".js") else word


def main(section: str, reports: str, log: str) -> None:
    print(f"Failed: {section}")
    failed = sorted(set(failed_tests(Path(reports))))
    for _, description in failed:
        print(f"  {description}")
    if failed:
        commands = [f"tests/run {section} -- {shlex.join(sorted(dict(failed)))}"]
    else:
        # Simulations and fuzz targets print their own commands.
        commands = re.findall(r"^(?:again|To repeat it): (.*)", Path(log).read_text(errors="replace"), re.MULTILINE)
    for command in sorted(set(commands)) or [f"tests/run {section}"]:
        print(f"  To repeat: {command}")


if __name__ == "__main__":
    main(*sys.argv[1:])
