"""Dispatches the calls and reads of replicated classes to their runners, and proposes the resulting changes.

Each class has one runner on each node (redpaxos/classes/runner.py), which runs one job at a time:
- A job contains all pending reads and calls. It starts from the replica's state, so reads see only executed changes.
- The leader adds calls only after executing the slots of earlier leaders, which may hold the results of those calls.
- The leader proposes each change under its call's session and number, so a call takes effect once even if it is rerun.
- The next job starts when these changes have been executed.

A change is *stale* if it does not match the replica's version, or if the log has run a call since its job started. A
stale change has no effect and leaves no result in the session. Its call remains pending: this leader runs it again, or
the client sends it to the next leader.

A class is *broken* on a node that lacks its code or cannot load its state. A leader then looks for a successor
(paxos/election/leadership_transfer.py). At the start of its term, the leader defers the calls of that class. Later it
rejects them.

The leader converts a class's old state by proposing one change that contains all fields
(replica/execution/conversions.py). If that fails, it proposes the calls themselves, and every replica runs them.

Two other designs were rejected. Queueing calls in the log would take two slots for each call, and would preserve a call
that crashes the process that runs it. Running calls in the client would make every client load the state, and let the
oldest deployed code keep writing.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import islice, repeat
from typing import assert_never, get_args

from redpaxos.machines.class_port import ClassMachine, ClassRunner
from redpaxos.machines.raised import Raised
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.effects import NOTHING, Effects, Send, sending_local
from redpaxos.protocol.hooks import Flushing
from redpaxos.protocol.messages.local import Deposed, Elected, JobDone, Propose, RunJob
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.releases import CHANGES_RELEASE
from redpaxos.protocol.values import ClassChange, Operations, merge_operations, operations_size
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.requests.read_responses import QUERY_BYTES, Caller, answer_with, cannot_answer, fitted

ClassMessage = JobDone | Elected | Deposed

# The node's report lists a class whose job has run for longer than this.
_SLOW_MILLISECONDS = 2000
# A job contains at most this many reads, because it may serve only the first ones.
_READ_COUNT = 1000
# For this long after a job, its outcome determines whether the class is broken, even if the state has changed.
_TRIED_MILLISECONDS = 1000
# A new leader waits this many election timeouts before it rejects the calls of a broken class.
_TRANSFER_TIMEOUTS = 2


def _run(name: str, runner: ClassRunner, job: object) -> JobDone:
    return JobDone(name, *runner.run(job))


def _convert(name: str, converter: Callable[[], bytes]) -> JobDone:
    try:
        return JobDone(name, [], [converter()])
    except BaseException as error:
        # The cause may be a field that cannot be stored, or a call that is changing the state concurrently.
        raised = Raised.of(error)
        return JobDone(name, [], [], problem=raised.text or raised.type_name)


class ClassQueue:
    """The pending calls and reads for one class's runner on one node."""

    def __init__(self, name: str, machine: ClassMachine, context: NodeContext, executor: Executor) -> None:
        self._name = name
        self._machine = machine
        self._context = context
        self._executor = executor
        self._runner = machine.new_runner()
        # The calls and reads that have no result yet, in order. The first ones may be in the current job.
        self._calls: deque[Operations] = deque()
        self._reads: dict[Caller, Read] = {}
        self._waiting_bytes = 0
        # The reads whose clients have been notified of a delay.
        self._notified: set[Caller] = set()
        # When the current job started, by this node's clock; None if the runner is idle.
        self._job_began_at: int | None = None
        # The number of this term's calls in the job, and the end slot of the state that the job started from.
        self._job_call_count = 0
        self._job_end_slot = 0
        # The machine counts the changes that it sees in the log. Once its count reaches this value, all changes
        # proposed by this leader have been executed.
        self._awaited_count = 0
        # Whether the runner has had a job in this term, and has therefore tried to load the state.
        self._has_run = False
        # Whether the current job converts the old state.
        self._is_converting = False
        # The number of calls and reads that had run on the old state when that job started. Any further one invalidates
        # the conversion. The end of the term sets this to None, which has the same effect.
        self._converted_use_count: int | None = None
        # Why this leader cannot convert the machine's old state; empty if no problem is known.
        self._why_old = ""
        # Whether the class was broken in the last job, the state version of that job, and until when this outcome also
        # applies to other versions.
        self.is_broken = bool(machine.why_missing)
        self._tried_version: int | None = None
        self._tried_until = 0
        self._job_version = 0
        # Whether a job is needed only to check if the class is broken.
        self._needs_trial = False
        # Until this time on the node's clock, the calls of a broken class wait for another leader.
        self.transfer_deadline = 0

    def try_loading(self) -> bool:
        """Return whether `is_broken` is up to date. If it is not, schedule a job that tries to load the state."""
        has_nothing_to_load = self._machine.takes_calls or bool(self._machine.why_missing)
        is_tried = self._tried_version == self._machine.version or self._context.time.milliseconds < self._tried_until
        self._needs_trial = not (has_nothing_to_load or is_tried)
        return not self._needs_trial

    @property
    def _awaits_transfer(self) -> bool:
        return self.is_broken and self._context.time.milliseconds < self.transfer_deadline

    @property
    def is_full(self) -> bool:
        """Whether this class's queue is full. Other classes, keys and locks have separate limits."""
        return self._waiting_bytes > self._context.settings.waiting_bytes

    @property
    def takes_reads(self) -> bool:
        """Whether reads go to the runner, and not to the replica."""
        # Reads wait for the runner during a conversion too, because a read on the old state would invalidate it.
        return self._is_converting or not self._machine.has_old_state

    @property
    def problem(self) -> str:
        """A description of this class's problem for operators, or an empty string."""
        if self._busy_milliseconds >= _SLOW_MILLISECONDS:
            seconds = self._busy_milliseconds // 1000
            return f"has been busy for {seconds} s, now in {self._activity}; its calls and reads wait"
        if self._why_old and self._machine.has_old_state:
            return f"still runs on every node, and has to be deterministic, because {self._why_old}"
        return f"rejects its calls, because {self._runner.problem}" if self._runner.problem else ""

    @property
    def _busy_milliseconds(self) -> int:
        return 0 if self._job_began_at is None else self._context.time.milliseconds - self._job_began_at

    @property
    def _activity(self) -> str:
        method = self._runner.method
        return f"{method}()" if method else "loading or storing its fields"

    def add_calls(self, run: Operations) -> None:
        """As the leader, enqueue new operations."""
        for index in range(len(run.bodies)):
            call = run.part(index, index + 1)
            self._calls.append(call)
            self._waiting_bytes += operations_size(call)

    def add_read(self, client: str, read: Read) -> Effects:
        """Enqueue a read for which the replica is sufficiently up to date, or refuse it if the queue is full."""
        # A client that retries has already waited, so notify it however briefly the job has been running.
        if (client, read.number) in self._reads:
            return self._notify_delay(client, read.number) if self._busy_milliseconds else NOTHING
        if self.is_full:
            return cannot_answer([(client, read.number)])
        self._reads[client, read.number] = read
        self._waiting_bytes += QUERY_BYTES + len(read.question)
        return self._notify_delay(client, read.number) if self._busy_milliseconds >= _SLOW_MILLISECONDS else NOTHING

    def _notify_delay(self, client: str, number: int) -> Effects:
        """Notify a client why its read is delayed. The read keeps its place in the queue.

        The client is notified only once. After each notice it pauses before retrying, and it could miss the response
        during that pause.
        """
        if (client, number) in self._notified:
            return NOTHING
        self._notified.add((client, number))
        delay = f"the class {self._name!r} on node {self._context.node} was busy in {self._activity}"
        return Effects(send=(Send(client, Answer(number, known=False, body=b"", delay=delay)),))

    def end_term(self) -> None:
        """Drop the calls and stop waiting for their changes. Clients resend the calls to the next leader."""
        self._take_calls()
        self._job_call_count = 0
        self._awaited_count = 0
        self._has_run = False
        self._converted_use_count = None
        self._why_old = ""

    def advance(self, *, is_leading: bool) -> Effects:
        """Start the next job if one is due.

        `is_leading` means that this node leads and has executed all earlier slots.
        """
        # The runner is busy, or the state still lacks changes of its last job.
        if self._job_began_at is not None or self._machine.met_count < self._awaited_count:
            return NOTHING
        # An old log takes no change until the leader's `Upgrade` is executed, so the calls wait for that.
        is_leading = is_leading and self._executor.release >= CHANGES_RELEASE
        is_old = self._machine.has_old_state
        if is_leading and is_old and not self._why_old:
            return self._begin_conversion()
        effects = self._propose_calls() if is_leading and is_old else NOTHING
        if not self.takes_reads or (self._has_run and self._awaits_transfer):
            # These reads were waiting for a conversion, the class has gained an old state, or another node is about to
            # lead. Their clients retry.
            return effects + cannot_answer([caller for caller, _ in self._take_reads(len(self._reads))])
        return effects + self._begin_job(has_calls=is_leading and not is_old)

    def _begin_conversion(self) -> Effects:
        """Start a job that converts the whole old state to one change.

        Calls and reads would interfere with the job, so they wait until it ends.
        """
        self._job_began_at = self._context.time.milliseconds
        self._job_end_slot = self._executor.end_slot
        self._is_converting = True
        self._converted_use_count = self._machine.old_use_count
        return sending_local(RunJob(self._name, partial(_convert, self._name, self._machine.converter())))

    def _end_conversion(self, done: JobDone) -> Effects:
        """Propose the conversion. If the state cannot be stored, the class stays unconverted for this term."""
        self._is_converting = False
        if self._converted_use_count != self._machine.old_use_count:
            # An earlier call has run meanwhile, or the term has ended.
            return NOTHING
        self._why_old = done.problem
        if done.problem:
            return NOTHING
        # A conversion has no client, so its call has no session and no body.
        no_call = Operations(0, 0, 0, self._name, ())
        return self._propose([ClassChange(no_call, done.outcomes[0], self._job_end_slot)])

    def _propose_calls(self) -> Effects:
        """Propose the calls themselves, for every replica to run on its old state."""
        return sending_local(Propose(merge_operations(self._take_calls()))) if self._calls else NOTHING

    def _propose(self, changes: list[ClassChange]) -> Effects:
        self._awaited_count = self._machine.met_count + len(changes)
        return sending_local(Propose(tuple(changes)))

    def _open_calls(self) -> list[bytes]:
        """Drop the calls that already have a result or that no client is waiting for, and return the rest."""
        for call in self._take_calls():
            session = self._executor.sessions.find(call.session)
            if session is not None and session.awaits(call.number):
                self.add_calls(call)
        return [call.bodies[0] for call in self._calls]

    def _take_calls(self) -> list[Operations]:
        calls = list(self._calls)
        self._calls.clear()
        self._waiting_bytes -= sum(map(operations_size, calls))
        return calls

    def _take_reads(self, count: int) -> list[tuple[Caller, Read]]:
        taken = list(islice(self._reads.items(), count))
        for caller, read in taken:
            del self._reads[caller]
            self._notified.discard(caller)
            self._waiting_bytes -= QUERY_BYTES + len(read.question)
        return taken

    def _begin_job(self, *, has_calls: bool) -> Effects:
        """Start a job if any work is pending. A new leader always starts one, to check that it can load the state."""
        calls = self._open_calls() if has_calls and self._calls else []
        # A machine that still runs calls from the log has never had a change, so it has no stored fields to load.
        is_first = has_calls and not self._has_run and not self._machine.takes_calls
        if not (calls or self._reads or is_first or self._needs_trial):
            return NOTHING
        questions = [read.question for read in islice(self._reads.values(), _READ_COUNT)]
        job = self._machine.job_for(self._runner.version, questions, calls)
        self._job_began_at = self._context.time.milliseconds
        self._job_call_count = len(calls)
        self._job_end_slot = self._executor.end_slot
        self._job_version = self._machine.version
        self._has_run = True
        return sending_local(RunJob(self._name, partial(_run, self._name, self._runner, job)))

    def end_job(self, done: JobDone) -> Effects:
        """Send the job's read results, and propose its changes unless the leadership term has ended."""
        self._job_began_at = None
        if self._is_converting:
            return self._end_conversion(done)
        self.is_broken = bool(self._runner.problem)
        self._tried_version = self._job_version
        self._tried_until = self._context.time.milliseconds + _TRIED_MILLISECONDS
        self._needs_trial = False
        if self._awaits_transfer:
            return NOTHING
        answered = zip(self._take_reads(len(done.answers)), done.answers, strict=True)
        sends = [
            Send(client, fitted(answer_with(number, body, self._job_end_slot), read.room_bytes))
            for ((client, number), read), body in answered
        ]
        # The calls stay in the queue until they have a result, so that one whose change is stale runs again. The job
        # may have run only the first ones, and map() ends with its outcomes.
        calls = islice(self._calls, self._job_call_count)
        changes = list(map(ClassChange, calls, done.outcomes, repeat(self._job_end_slot)))
        effects = Effects(send=tuple(sends))
        return effects + self._propose(changes) if changes else effects


class ClassHandler(Flushing):
    """Drives the runners of all classes on one node. The handlers of operations and queries fill `queues`."""

    handles = get_args(ClassMessage)

    def __init__(self, context: NodeContext, executor: Executor, *, may_transfer: bool = False) -> None:
        """`may_transfer` is true if another node could take over from a leader with a broken class."""
        self._executor = executor
        self._time = context.time
        transfer_seconds = _TRANSFER_TIMEOUTS * context.settings.election_timeout_seconds if may_transfer else 0
        self._transfer_milliseconds = round(1000 * transfer_seconds)
        self.queues = {name: ClassQueue(name, machine, context, executor) for name, machine in executor.classes.items()}
        # The leader runs calls once all slots below this one are executed; END_SLOT while this node does not lead.
        self._ready_slot = END_SLOT

    def handle(self, source: str, message: ClassMessage) -> Effects:
        """Process the outcome of a job, or start or end a term."""
        match message:
            case JobDone():
                return self.queues[message.machine].end_job(message)
            case Elected() | Deposed():
                self._ready_slot = message.free_slot if isinstance(message, Elected) else END_SLOT
                for queue in self.queues.values():
                    queue.end_term()
                    # A deposed leader may still have reads, which its successor should serve.
                    queue.transfer_deadline = self._time.milliseconds + self._transfer_milliseconds
                return NOTHING
            case _:
                assert_never(message)

    def flush(self) -> Effects:
        """Start the jobs that are due. This runs once per event loop iteration, before the proposer's flush."""
        is_leading = self._executor.end_slot >= self._ready_slot
        effects = NOTHING
        for queue in self.queues.values():
            effects += queue.advance(is_leading=is_leading)
        return effects

    def known_broken(self) -> frozenset[str]:
        """Return the classes that were broken when this node last tried to load them."""
        return frozenset(name for name, queue in self.queues.items() if queue.is_broken)

    def check_broken(self) -> frozenset[str] | None:
        """Return the classes that are currently broken, or None if a job must run to determine that."""
        are_known = [queue.try_loading() for queue in self.queues.values()]
        return self.known_broken() if all(are_known) else None

    def early_warnings(self) -> dict[str, str]:
        """Return the problem descriptions for operators, keyed by machine name."""
        return {name: problem for name, queue in self.queues.items() if (problem := queue.problem)}
