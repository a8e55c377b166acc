"""Tests a handler without a cluster. Run it with pytest."""

import ordo
import ordo.testing


def validate(work: ordo.Assignment) -> ordo.Outcome:
    return ordo.Outcome.complete() if work.payload else ordo.Outcome.reject("empty")


def test_an_empty_order_is_rejected() -> None:
    assert validate(ordo.testing.assignment("")) == ordo.Outcome.reject("empty")
