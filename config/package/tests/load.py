"""An application that submits jobs steadily, and remembers which were acknowledged."""

import json
import threading

from machines import Machine, until

PAUSE = 1.0


class Load:
    def __init__(self, desk: Machine) -> None:
        self.desk = desk
        # The handlers take turns.
        self.handlers = ["sleep"]
        self.acknowledged: list[int] = []
        self.repeats = 0
        self.stopping = threading.Event()
        self.thread: threading.Thread | None = None

    def start(self, raftdeck: str) -> None:
        """Submits with this command, which names the cluster."""
        self.stopping.clear()
        self.thread = threading.Thread(target=self.run, args=[raftdeck])
        self.thread.start()

    def run(self, raftdeck: str) -> None:
        while not self.stopping.wait(PAUSE):
            number = len(self.acknowledged)
            handler = self.handlers[number % len(self.handlers)]
            # With few attempts, a node that takes jobs and cannot run them gets them discarded.
            submit = f"submit {handler} 1500 --queue load --max-attempts 3 --idempotency-key load-{number} --json"
            while (done := self.desk.call(f"{raftdeck} {submit}")).returncode != 0:
                print(f"load: {done.stderr.strip()}")
                self.repeats += 1
                if self.stopping.wait(PAUSE):
                    return
            self.acknowledged.append(json.loads(done.stdout)["id"])

    def wait_for_more(self) -> None:
        goal = len(self.acknowledged) + 3
        until("the load goes on", lambda: len(self.acknowledged) >= goal)

    def stop(self) -> None:
        self.stopping.set()
        if self.thread:
            self.thread.join()
