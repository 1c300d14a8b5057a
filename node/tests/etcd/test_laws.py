"""Each law must find a history that breaks it."""

import unittest

from laws import Event, Response, Value, Watch, violations

CREATE = Event(2, b"a", True, Value(b"x", 2, 2, 1), None)
UPDATE = Event(3, b"a", True, Value(b"y", 2, 3, 2), CREATE.value)
OTHER = Event(3, b"b", True, Value(b"z", 3, 3, 1), None)
DELETE = Event(4, b"a", False, Value(modified=4), UPDATE.value)
TRUTH = [CREATE, UPDATE, OTHER, DELETE]


def broken(*received: list[Event] | int, start: int = 2, end: bytes = b"c", filter: str = "") -> set[str]:
    """The laws that some responses break. A number is a report of progress."""
    responses = [Response(each, []) if isinstance(each, int) else Response(4, each) for each in received]
    return {law for law, _ in violations(Watch(b"a", end, start, filter, True, responses=responses), TRUTH)}


class Laws(unittest.TestCase):
    def test_true_histories_pass(self) -> None:
        self.assertFalse(broken([CREATE], 2, [OTHER, UPDATE, DELETE], 4))
        self.assertFalse(broken([UPDATE], 4, start=3, end=b"", filter="NODELETE"))

    def test_false_histories_break_their_law(self) -> None:
        cases = [
            ("ordered", broken([CREATE, DELETE, UPDATE, OTHER])),
            ("unique", broken([CREATE], [CREATE])),
            ("atomic", broken([CREATE, UPDATE], [OTHER])),
            ("reliable", broken([CREATE, DELETE])),
            ("reliable", broken([CREATE._replace(value=Value(b"?", 2, 2, 1))])),
            ("resumable", broken(TRUTH, start=3)),
            ("resumable", broken([DELETE], start=3)),
            ("bookmarkable", broken(2, TRUTH)),
            ("bookmarkable", broken([CREATE], 3)),
            ("bookmarkable", broken(TRUTH, 3)),
            ("previous value", broken([DELETE._replace(previous=CREATE.value)], start=4)),
            ("create flag", broken([CREATE, UPDATE._replace(value=Value(b"y", 3, 3, 1)), OTHER])),
            ("filter", broken(TRUTH, filter="NODELETE")),
            ("filter", broken(TRUTH, end=b"")),
        ]
        for number, (law, found) in enumerate(cases):
            with self.subTest(number):
                self.assertIn(law, found)


if __name__ == "__main__":
    unittest.main()
