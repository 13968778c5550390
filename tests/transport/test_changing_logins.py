"""Test credentials from a file, a command and a provider, against a server whose users expire like tokens."""

import os
import subprocess
import threading
from contextlib import closing

import pytest
import redis

from redpaxos.transport import credentials
from redpaxos.transport.base import TransportDownError, TransportUrlError
from redpaxos.transport.credentials import Credentials, Login, WithLogin
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis import dialer
from redpaxos.transport.redis.heartbeat import Backoff
from redpaxos.transport.redis.threaded import ThreadedTransport
from redpaxos.transport.redis.urls import find_addresses
from tests.helpers.inbox import Inbox, publish_until_received, wait_until
from tests.helpers.processes import has_ended
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.server]
LONG_SECONDS = 60


class Tokens(redis.CredentialProvider):
    """Issues logins of a server, and keeps the last in a file."""

    def __init__(self, server, file):
        self.server, self.file, self.count = server, file, 0
        self.issue()

    def issue(self):
        """Add a user, and put its login into the file."""
        self.count += 1
        self.server.cli("ACL", "SETUSER", f"u{self.count}", "on", f">hush {self.count}", "+@all", "allchannels")
        self.file.with_suffix(".new").write_text(f"u{self.count}\nhush {self.count}\n")
        self.file.with_suffix(".new").replace(self.file)

    def expire(self, number):
        """Remove a user, which closes its connections."""
        self.server.cli("ACL", "DELUSER", f"u{number}")

    def users(self):
        """Return the users that have a connection, apart from the test's own."""
        return {client["user"] for client in self.server.cli("CLIENT LIST")} - {"default"}

    def get_credentials(self):
        return tuple(self.file.read_text().splitlines())

    def source(self, kind):
        """Return what to open a transport with."""
        if kind == "provider":
            return redis.Redis(host="127.0.0.1", port=self.server.port, credential_provider=self)
        return (
            WithLogin(self.server.url, file=str(self.file))
            if kind == "file"
            else WithLogin(self.server.url, command=("cat", self.file))
        )


@pytest.fixture
def tokens(server, tmp_path):
    return Tokens(server, tmp_path / "login")


@pytest.fixture
def start():
    """Yield a function that returns a transport that works, and its inbox."""
    made = []

    def start_one(servers):
        made.append(transport := open_transport(servers, wait_seconds=LONG_SECONDS))
        transport.subscribe("x", (inbox := Inbox()).deliver)
        publish_until_received(transport, "x", inbox, LONG_SECONDS)
        return transport, inbox

    yield start_one
    for transport in made:
        transport.close()


def problem_of(servers):
    transport = open_transport(servers, wait_seconds=LONG_SECONDS)
    transport_problem = transport.stats().problem
    transport.close()
    return transport_problem


def ask(script, *arguments):
    """Return the arguments of AUTH that a shell script gives."""
    return WithLogin("", command=("sh", "-c", script, *map(str, arguments))).login_for("here:1", "app").get().words


@pytest.mark.parametrize("kind", ["file", "command", "provider"])
def test_a_connection_that_expires_comes_back_with_the_new_login(kind, tokens, start):
    transport, inbox = start(tokens.source(kind))
    tokens.issue()
    tokens.expire(1)
    wait_until(lambda: transport.stats().reconnects, "it connects again", LONG_SECONDS)
    publish_until_received(transport, "x", inbox, LONG_SECONDS)
    wait_until(lambda: "the old ones may have expired" in transport.stats().loss, "the cause is named", LONG_SECONDS)
    assert "buffer" not in transport.stats().loss
    wait_until(lambda: tokens.users() == {"u2"}, "no connection has the old login", LONG_SECONDS)


@pytest.mark.parametrize("fault", ["listener cut off", "both closed", "server away"])
def test_a_new_login_is_not_blamed_for_another_fault(fault, tokens, start, monkeypatch):
    checks = []
    check = dialer.Dialer._check_expiry  # noqa: SLF001 - nothing public shows that a check has found nothing.
    monkeypatch.setattr(dialer.Dialer, "_check_expiry", lambda *given: checks.append(check(*given)))
    transport, _ = start(tokens.source("file"))
    wait_until(lambda: checks, "the first contact is kept", LONG_SECONDS)
    if fault == "server away":
        tokens.server.kill()
        wait_until(lambda: "cannot connect" in transport.stats().problem, "an attempt fails", LONG_SECONDS)
        tokens.server.start()  # It has forgotten the old login.
    tokens.issue()
    if fault == "listener cut off":
        tokens.server.cut_connections("TYPE", "pubsub")
    elif fault == "both closed":
        tokens.server.cut_connections("USER", "u1")
    wait_until(lambda: len(checks) > 1, "the loss is judged", LONG_SECONDS)
    assert "credentials" not in transport.stats().loss
    assert "buffer" in transport.stats().loss or fault != "listener cut off"


@pytest.mark.parametrize("kind", ["file", "command", "provider"])
def test_a_new_connection_asks_again_although_the_last_login_still_works(kind, tokens, start, monkeypatch):
    monkeypatch.setattr(credentials, "_BRIEF_SECONDS", LONG_SECONDS)
    source = tokens.source(kind)
    start(source)
    tokens.issue()
    start(source)
    assert tokens.users() == {"u1", "u2"}
    tokens.issue()
    tokens.server.cut_connections("USER", "u1")
    wait_until(lambda: tokens.users() == {"u2", "u3"}, "the first comes back with the newest login", LONG_SECONDS)


@pytest.mark.parametrize("kind", ["file", "command", "provider"])
def test_connections_change_to_a_new_login_before_the_old_one_expires(kind, tokens, start, monkeypatch, caplog):
    monkeypatch.setattr(ThreadedTransport, "server_check_seconds", 0.1)
    monkeypatch.setattr(dialer, "_LEAST_PAUSE_SECONDS", 0.05)
    transport, inbox = start(tokens.source(kind))
    tokens.issue()
    wait_until(lambda: tokens.users() == {"u2"}, "no connection has the old login", LONG_SECONDS)
    publish_until_received(transport, "x", inbox, LONG_SECONDS)
    # Only a connection that failed counts, as one may on a busy machine.
    assert transport.stats().reconnects == 0 or "retrying" in caplog.text


@pytest.mark.prove
def test_a_connection_that_stays_open_but_has_lost_its_rights_is_replaced(tokens, start):
    transport, inbox = start(tokens.source("command"))
    tokens.issue()
    tokens.server.cli("ACL", "SETUSER", "u1", "off", "-@all")
    wait_until(lambda: tokens.users() == {"u2"}, "no connection has the old login", LONG_SECONDS)
    publish_until_received(transport, "x", inbox, LONG_SECONDS)


def test_a_token_that_went_stale_unnoticed_costs_no_failed_attempt(tokens, start):
    source = tokens.source("command")
    start(source)[0].close()
    tokens.issue()
    tokens.expire(1)
    assert problem_of(source) == ""


@pytest.mark.parametrize(("answers", "verdicts"), [("ab", [False, True]), ("bb", [True, True]), ("xx", [False, False])])
def test_a_command_that_prints_another_token_each_time_replaces_only_old_connections(answers, verdicts, monkeypatch):
    monkeypatch.setattr(credentials, "_BRIEF_SECONDS", LONG_SECONDS)
    login = Login("it", iter(answers).__next__)
    assert [login.get().words for _ in answers] == [(answer,) for answer in answers]
    assert [login.supersedes(Credentials(("x",)), age) for age in (299, 300)] == verdicts


def test_a_source_that_hangs_delays_no_connection_while_the_cached_credentials_work(monkeypatch):
    monkeypatch.setattr(credentials, "ASK_SECONDS", 3600)
    may_answer, calls = threading.Semaphore(), []
    login = Login("it", lambda: (may_answer.acquire(), calls.append(0), f"token {len(calls)}")[2:])
    first = login.get()
    assert [login.get() for _ in range(5)] == [first] * 5
    may_answer.release()
    wait_until(lambda: login.get().words == ("token 2",), "the late answer is used", LONG_SECONDS)
    may_answer.release()


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
@pytest.mark.parametrize("has_answer", [False, True])
@pytest.mark.parametrize("is_cheap", [False, True])
def test_a_child_that_is_forked_during_a_fetch_does_its_own_fetch(has_answer, is_cheap):
    parent, is_asked, may_answer = os.getpid(), threading.Event(), threading.Semaphore(has_answer)

    def ask():
        if os.getpid() != parent:
            return ["of the child"]
        is_asked.set()
        may_answer.acquire()
        return ["of the parent"]

    login = Login("it", ask, is_cheap=is_cheap)
    old = login.get() if has_answer else None
    is_asked.clear()
    asking = threading.Thread(target=login.get, args=[old])
    asking.start()
    assert is_asked.wait(LONG_SECONDS)
    if (child := os.fork()) == 0:
        code = 1
        try:
            code = int(login.get(refused=old).words != ("of the child",))
        finally:
            os._exit(code)
    may_answer.release()
    asking.join()
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
def test_a_fork_waits_until_a_command_has_started(monkeypatch):
    """The child would keep open a pipe on which the command's start waits for EOF."""
    is_starting, has_forked, forked_meanwhile, start = threading.Event(), threading.Event(), [], subprocess.Popen

    def start_slowly(*arguments, **options):
        is_starting.set()
        forked_meanwhile.append(has_forked.wait(0.2))
        return start(*arguments, **options)

    monkeypatch.setattr(subprocess, "Popen", start_slowly)
    asking = threading.Thread(target=WithLogin("", command=("echo", "hush")).login_for("here:1", None).get)
    asking.start()
    assert is_starting.wait(LONG_SECONDS)
    if (child := os.fork()) == 0:
        os._exit(0)
    has_forked.set()
    asking.join()
    os.waitpid(child, 0)
    assert forked_meanwhile == [False]


def test_a_provider_that_never_answers_is_named(monkeypatch):
    monkeypatch.setattr(credentials, "ASK_SECONDS", 0.01)
    monkeypatch.setattr(credentials, "_RETRY_SECONDS", 0.01)
    is_over = threading.Event()
    with pytest.raises(TransportDownError, match="the provider did not respond within"):
        Login("the provider", lambda: is_over.wait() and ()).get()
    is_over.set()


def test_a_source_that_fails_later_leaves_its_last_credentials_in_use_and_is_logged_once(tmp_path, caplog):
    (file := tmp_path / "login").write_text("hush")
    login = WithLogin("", file=str(file)).login_for("here:1", None)
    first = login.get()
    file.unlink()
    for _ in range(2):
        with pytest.raises(TransportDownError, match="No such file"):
            login.get(refused=first)
    assert login.get() == first
    assert caplog.text.count(f"{file}: No such file or directory; the previous credentials stay in use") == 1


@pytest.mark.parametrize(
    "fault", ["it fails", "its answers are refused", "publishing is refused", "the server is away"]
)
def test_attempts_that_fail_do_not_make_a_source_run_for_each(fault, server, monkeypatch):
    monkeypatch.setattr(credentials, "_RETRY_SECONDS", 3600)
    monkeypatch.setattr(credentials, "_REST_SECONDS", 3600)
    calls, attempts = [], []
    monkeypatch.setattr(Backoff, "next_delay", lambda *_: attempts.append(0) or 0.001)

    class Vault(redis.CredentialProvider):
        def get_credentials(self):
            calls.append(0)
            if fault == "it fails":
                raise OSError
            return "app", "wrong" if fault == "its answers are refused" else "right"

    server.cli("ACL", "SETUSER", "app", "on", ">right")
    if fault == "the server is away":
        server.kill()
    with closing(open_transport(redis.Redis("127.0.0.1", server.port, credential_provider=Vault()))):
        wait_until(lambda: len(attempts) > 20, "it tries again and again", LONG_SECONDS)
    assert len(calls) == (2 if fault == "its answers are refused" else 1)


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("echo ' a b '", ("app", b" a b ")),
        (r"printf '\357\273\277me\r\nhush\r\n\r\n'", (b"me", b"hush")),
        ("echo $REDPAXOS_LOGIN_SERVER", ("app", b"here:1")),
        ("cat; echo nothing to read", ("app", b"nothing to read")),
    ],
)
def test_a_login_is_a_password_or_a_user_and_a_password(script, words):
    assert ask(script) == words


@pytest.mark.parametrize(
    ("script", "said"),
    [
        ("echo hush; echo hush >&2; exit 7", "the credentials command sh: it exited with code 7"),
        ("true hush", "returned nothing"),
        ("echo hush; echo hush; echo hush", "returned 3 lines"),
        ("echo; echo hush", "returned an empty line"),
        ("yes hush | head -c 20000", "returned more than 16384 bytes"),
        ("yes hush", "returned more than 16384 bytes"),
    ],
)
def test_a_command_that_fails_is_named_without_its_arguments_or_output(script, said):
    with pytest.raises(TransportDownError, match=said) as failed:
        ask(script)
    assert "hush" not in str(failed.value)


@pytest.mark.prove
def test_a_command_that_hangs_is_killed_with_all_that_it_started(monkeypatch, tmp_path):
    monkeypatch.setattr(credentials, "ASK_SECONDS", 3.0)
    with pytest.raises(TransportDownError, match="within 3 s"):
        ask('sleep 600 & echo $! > "$0"; wait', tmp_path / "pid")
    pid = int((tmp_path / "pid").read_text())
    wait_until(lambda: has_ended(pid), "its child has ended", LONG_SECONDS)


def test_a_refused_login_names_its_source_and_no_password(tokens):
    tokens.expire(1)
    problem = problem_of(tokens.source("file"))
    assert f"check what the credentials file {tokens.file} returns" in problem
    assert "hush" not in problem
    assert Credentials((b"me", b"hush")).hide_in("ERR token hush has expired") == "ERR token … has expired"


@pytest.mark.parametrize("kind", [KeyError, OSError, ValueError, redis.AuthenticationError])
def test_the_text_of_a_providers_error_is_in_no_message_and_a_bug_in_it_is_raised(kind, server, caplog):
    class Vault(redis.CredentialProvider):
        def get_credentials(self):
            raise kind("hush")

    client = redis.Redis(host="127.0.0.1", port=server.port, credential_provider=Vault())
    if kind is KeyError:
        with pytest.raises(KeyError, match="hush"):
            problem_of(client)
    else:
        assert "hush" not in problem_of(client)
    wait_until(
        lambda: f"the credential provider Vault raised {kind.__name__}" in caplog.text, "it is logged", LONG_SECONDS
    )
    assert "hush" not in caplog.text


def test_a_new_login_that_the_server_refuses_is_logged_while_the_old_one_still_works(
    tokens, start, monkeypatch, caplog
):
    monkeypatch.setattr(ThreadedTransport, "server_check_seconds", 0.1)
    start(tokens.source("file"))
    tokens.file.with_suffix(".new").write_text("u1\nhush, misspelt\n")
    tokens.file.with_suffix(".new").replace(tokens.file)
    wait_until(
        lambda: f"check what the credentials file {tokens.file} returns" in caplog.text, "it is logged", LONG_SECONDS
    )
    assert "hush" not in caplog.text


def test_a_server_without_auth_does_not_get_the_password_into_a_message(tmp_path):
    (file := tmp_path / "login").write_text("hush")
    with RedisServer("--rename-command", "AUTH", "") as server:
        problem = problem_of(WithLogin(server.url, file=str(file)))
    assert "no command AUTH" in problem
    assert "hush" not in problem


def test_a_url_with_a_password_keeps_it_and_a_sentinel_gets_no_token():
    own, other = find_addresses(WithLogin("redis://:own@127.0.0.1:1 sentinel://127.0.0.1:2/main", file="login"))
    assert (own.login, other.sentinels[0].login, other.login.name) == (None, None, "the credentials file login")
    with pytest.raises(TransportUrlError, match="for servers without a password"):
        find_addresses(WithLogin("redis://:own@127.0.0.1:1", file="login"))


def test_a_url_cannot_name_a_command():
    with pytest.raises(TransportUrlError, match="unknown option credentials_command"):
        find_addresses("redis://127.0.0.1:1?credentials_command=true")
