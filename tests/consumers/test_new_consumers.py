"""A mistake in the options of a new consumer neither skips nor repeats jobs."""

import logging

import pytest

from redpaxos import RejectedError

JOBS = {"prefix": "mails/", "unordered": True}


def handled(client, name, **options):
    entries = []
    client.consumer(name).run(entries.append, follow=False, **options)
    return [entry.value for entry in entries]


@pytest.fixture
def mails(client):
    """A consumer that has finished two jobs."""
    client.append_to_streams({"texts/jobs": ["x"], "mails/jobs": ["a", "b"]})
    assert sorted(handled(client, "mails", **JOBS)) == ["a", "b"]


@pytest.mark.parametrize(
    ("prefix", "remedy"),
    [
        ("mails/,texts/", "a consumer for each prefix"),
        ("mails/*/urgent", "use 'mails/'"),
        ("*/jobs", "leave the prefix out"),
        ("mails.>", "use 'mails.'"),
        ("mails.#", "use 'mails.'"),
        ("mails/#", "use 'mails/'"),
    ],
)
def test_a_list_or_a_pattern_is_refused_unless_a_stream_begins_with_it(client, prefix, remedy):
    with pytest.raises(RejectedError, match=remedy):
        handled(client, "mails", prefix=prefix)
    assert client.consumers() == []
    client.stream(f"{prefix}1").append("literal")
    assert handled(client, "mails", prefix=prefix) == ["literal"]


@pytest.mark.usefixtures("mails")
@pytest.mark.parametrize("prefix", ["mails/", "mails/jobs", "m", ""])
def test_a_renamed_unordered_consumer_is_offered_the_old_name_and_then_the_start(client, prefix):
    with pytest.raises(RejectedError, match=r"use the name 'mails'; .*\(--from start\)"):
        handled(client, "mailer", prefix=prefix, unordered=True)
    assert [each.name for each in client.consumers()] == ["mails"]
    assert {"a", "b"} <= set(handled(client, "mailer", prefix=prefix, unordered=True, from_revision="start"))
    assert handled(client, "mailer", prefix=prefix, unordered=True) == []


@pytest.mark.usefixtures("mails")
def test_a_consumer_that_would_repeat_no_job_needs_no_start(client):
    client.stream("mails/new").append("c")
    assert handled(client, "texts", prefix="texts/", unordered=True) == ["x"]
    assert handled(client, "new", prefix="mails/new", unordered=True) == ["c"]
    assert handled(client, "projection", prefix="mails/jobs") == ["a", "b"]


def test_an_ordered_consumer_does_not_count_as_having_done_the_jobs(client):
    client.stream("mails/jobs").append("a")
    assert handled(client, "projection") == handled(client, "mails", **JOBS) == ["a"]


@pytest.mark.usefixtures("mails")
def test_finished_jobs_that_are_trimmed_cannot_be_repeated(client):
    client.stream("mails/jobs").append("c")
    client.trim(4)
    assert handled(client, "mailer", **JOBS) == ["c"]


@pytest.mark.usefixtures("mails")
def test_a_new_consumer_logs_where_it_begins_and_how_much_lies_ahead(client, caplog):
    with caplog.at_level(logging.INFO, "redpaxos"):
        assert handled(client, "late", **JOBS, from_revision="end") == []
        assert len(handled(client, "all")) == 3
        handled(client, "some", prefix="mails/", from_revision=2)
        handled(client, "all")
    assert [line for line in caplog.messages if "is created" in line] == [
        "consumer late is created at revision 4; entries ahead of it: 0",
        "consumer all is created at revision 1; entries ahead of it: 3",
        "consumer some is created at revision 2; entries ahead of it: up to 2",
    ]


def test_another_word_is_no_place_to_begin(client):
    with pytest.raises(RejectedError, match='from_revision must be an int, "start" or "end"'):
        handled(client, "mails", from_revision="first")
