"""A Celery application that does not name its broker. As a program, it sends some tasks and prints their results."""

# mypy: disable-error-code="import-untyped,untyped-decorator"

from typing import Any

from celery import Celery, chord

app = Celery("tasks")
app.conf.task_acks_late = True


@app.task
def square(number: int) -> int:
    return number * number


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task(bind=True)
def greet(self: Any, name: str) -> str:
    if self.request.retries < 2:
        raise self.retry(countdown=0.5)
    return f"Hello, {name}, after {self.request.retries} retries"


if __name__ == "__main__":
    print("chain:", (square.s(3) | square.s()).delay().get(timeout=60))
    print("chord:", chord((square.s(number) for number in range(10)), total.s()).delay().get(timeout=60))
    print("retry:", greet.apply_async(["Ada"], countdown=1).get(timeout=60))
