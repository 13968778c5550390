"""Run threads one at a time, and switch between them at chosen lines or instructions. A run is deterministic."""

import sys
import threading
from collections import deque

_TIMEOUT_COUNT = 50


class Thread:
    def __init__(self, switcher, name):
        self.name = name
        self.turn = threading.Semaphore(0)
        self.can_continue = lambda: True
        self.has_timeout = False
        self._switcher = switcher

    def join(self):
        self._switcher.wait(lambda: self not in self._switcher.threads)


class Switcher:
    """`choose(point, threads)` returns the thread to switch to, or None. Choosing a sleeping one ends its timeout."""

    def __init__(self, files, event, choose):
        self.current = Thread(self, "worker")
        self.threads = [self.current]
        self.point_count = 0
        self.idle_timeout_count = 0  # How often nothing could happen but a timeout.
        self.errors = []
        self._files, self._event, self._choose = files, event, choose

    def traced(self, run):
        former = sys.gettrace()
        sys.settrace(self._trace)
        try:
            return run()
        finally:
            sys.settrace(former)

    def start_thread(self, name, run):
        thread = Thread(self, name)

        def main():
            thread.turn.acquire()
            try:
                self.traced(run)
            except BaseException as error:
                self.errors.append(error)
            self.threads.remove(thread)
            self._resume(self._next())

        self.threads.append(thread)
        threading.Thread(target=main, daemon=True).start()
        return thread

    def wait(self, condition, *, has_timeout=False):
        thread = self.current
        if not condition():
            thread.can_continue, thread.has_timeout = condition, has_timeout
            self._switch_to(self._next())
            thread.can_continue, thread.has_timeout = lambda: True, False
            assert self.idle_timeout_count < _TIMEOUT_COUNT, "the threads make no progress"
            assert has_timeout or condition(), "the threads are in a deadlock"
        return bool(condition())

    def _next(self):
        if runnable := [each for each in self.threads if each.can_continue()]:
            return runnable[0]
        self.idle_timeout_count += 1
        return min(
            self.threads, key=lambda each: (not each.has_timeout, not each.has_timeout and each.name != "worker")
        )

    def _resume(self, thread):
        self.current = thread
        self.threads.sort(key=lambda each: each is thread)
        thread.turn.release()

    def _switch_to(self, thread):
        own = self.current
        self._resume(thread)
        own.turn.acquire()

    def _trace(self, frame, event, argument):
        if frame.f_code.co_filename not in self._files:
            return None
        frame.f_trace_opcodes = self._event == "opcode"
        if event == self._event:
            others = [each for each in self.threads if each is not self.current]
            chosen = self._choose(
                self.point_count, [each for each in others if each.has_timeout or each.can_continue()]
            )
            self.point_count += 1
            if chosen is not None:
                self._switch_to(chosen)
        return self._trace


class Lock:
    def __init__(self, switcher):
        self._switcher, self._is_held = switcher, False

    def __enter__(self):
        self._switcher.wait(lambda: not self._is_held)
        self._is_held = True

    def __exit__(self, *error):
        self._is_held = False


class Bell:
    def __init__(self, switcher):
        self._switcher, self._has_rung = switcher, False

    def ring(self):
        self._has_rung = True

    def sleep(self, seconds):
        has_rung, self._has_rung = self._switcher.wait(lambda: self._has_rung, has_timeout=True), False
        return has_rung


class Queue(deque):
    put = deque.append

    def __init__(self, switcher):
        super().__init__()
        self._switcher = switcher

    def get(self):
        self._switcher.wait(lambda: self)
        return self.popleft()

    def empty(self):
        return not self
