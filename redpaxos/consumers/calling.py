"""Call a handler or `dead_letter` for a worker, and report the outcome."""

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

import pykka
from msgspec.structs import replace

from redpaxos.consumers.backlog import Call
from redpaxos.consumers.dispatcher import Dispatcher
from redpaxos.consumers.handlers import (
    UnansweredError,
    UnusableHandlerError,
    await_result,
    has_lost_process,
    is_broken_pool,
    is_fatal,
    is_test_failure,
    watching_actor,
)
from redpaxos.rpc import spans
from redpaxos.rpc.commands import to_decision
from redpaxos.rpc.futures import Bell, Reply


class Handler:
    """A function that gets a worker's calls. Any number of threads or tasks may use this."""

    actor_class: type = object
    started: Reply[None] | None = None  # If set, the worker joins only once this is done.
    blames_entries = False  # Whether an actor that a call finds dead counts against its entry.

    def __init__(self, dispatcher: Dispatcher, function: Callable[[Any], object]) -> None:
        self.dispatcher = dispatcher
        self._function = watching_actor(function)
        self._is_batch = bool(dispatcher.job.options.batch)
        self._flask_app = dispatcher.job.options.flask_app

    @property
    def is_stopping(self) -> bool:
        """Whether the worker was stopped. A shutdown also stops the actors that a handler asks."""
        return self.dispatcher.stopped.done()

    def argument_of(self, call: Call) -> object:
        """Return the entry of a call, or the list of a batch."""
        entry = to_decision(call.entries[0], mine=False)
        if call.attempt > 1:
            entry = replace(entry, attempt=call.attempt)
        if self._is_batch and call.cause is None:
            return [entry, *[to_decision(each, mine=False) for each in call.entries[1:]]]
        return entry

    def scope_of(self, call: Call) -> AbstractContextManager[Any]:
        """Return what surrounds a call: its tracing scope, and its own application context of Flask."""
        return self._span_of(call) if self._flask_app is None else self._span_in_app_context(call)

    @contextmanager
    def _span_in_app_context(self, call: Call) -> Iterator[Any]:
        with self._span_of(call) as activate, self._flask_app.app_context():
            yield activate

    def _span_of(self, call: Call) -> AbstractContextManager[Any]:
        keys = self.dispatcher.job.keys
        if (observer := spans.observer) is None:
            return nullcontext()
        if call.cause is None:
            return observer.process(keys.thread.engine.cluster, keys.name, call.entries)
        return observer.dead_letter(keys.thread.engine.cluster, keys.name, call.entries[0])

    def start(self, call: Call, activate: spans.Activate | None = None) -> object:
        """Call the function or `dead_letter`, and return a result that may have to be awaited."""
        if call.cause is None:
            return self._function(self.argument_of(call))
        return watching_actor(self.dispatcher.job.options.dead_letter)(self.argument_of(call), call.cause)

    def is_blamed(self, error: BaseException) -> bool:
        """Return whether a fatal error counts as an attempt. On the main thread, a signal may have caused an exit."""
        if isinstance(error, pykka.ActorDeadError):
            return self.blames_entries and (isinstance(error, UnansweredError) or not self.is_stopping)
        is_external = isinstance(error, KeyboardInterrupt | UnusableHandlerError) or is_test_failure(error)
        return not is_external and threading.current_thread() is not threading.main_thread()

    def fail(self, call: Call, error: BaseException) -> None:
        """Report the failure of a call."""
        dispatcher = self.dispatcher
        if is_broken_pool(error):  # A shutdown may also have ended the pool's processes.
            dispatcher.abort(call, error, is_death=has_lost_process(error) and not self.is_stopping)
        elif not is_fatal(error):
            dispatcher.end(call, error)
        elif not self.is_blamed(error):
            dispatcher.abort(call, error)
        else:
            if isinstance(error, pykka.ActorDeadError) or dispatcher.must_exit(call):
                dispatcher.fail(error)
            dispatcher.end(call, error, is_exit=True)

    # ---- for threads -------------------------------------------------------------------------------------------------

    def serve(self, bell: Bell, on_call: Callable[[], None]) -> Call | None:
        """Wait for a call, and make it and those that follow immediately. Return the last, or None at the end."""
        dispatcher = self.dispatcher
        while (call := dispatcher.poll(bell.ring)) is None:
            if dispatcher.is_over:
                return None
            bell.sleep(None)
        on_call()
        while (following := self.make(call)) is not None:
            call = following
        return call

    def note_abandoned(self) -> None:
        """Note that a further thread is about to replace one whose call is abandoned."""

    def make(self, call: Call, *, continues: bool = True) -> Call | None:
        """Make a call on this thread. With `continues`, return the next call if one can start immediately."""
        try:
            if spans.observer is not None or self._flask_app is not None:
                with self.scope_of(call) as activate:
                    await_result(self.start(call, activate))
            elif (result := self.start(call)) is not None:
                await_result(result)
        except BaseException as error:
            self.fail(call, error)
            return None
        if continues:
            return self.dispatcher.advance(call)
        if self.dispatcher.is_open(call):  # An actor reports its own failures.
            self.dispatcher.end(call, None)
        return None

    def finish(self, call: Call, result: object) -> None:
        """Wait for the result of a call that another thread has begun, and report the outcome."""
        try:
            await_result(result)
        except BaseException as error:
            self.fail(call, error)
        else:
            self.dispatcher.end(call, None)
