"""A program's tests can replace the client's classes and methods by mocks with `autospec`."""

import asyncio
import inspect
from unittest import mock

import pytest

import redpaxos.asyncio
import redpaxos.redis.asyncio.lock
from redpaxos.asyncio import Client, KeyValueStore, Lock, leader, lock, recipes

CLASSES = {
    kind
    for module in (redpaxos.asyncio, leader, lock, recipes)
    for name, kind in vars(module).items()
    if inspect.isclass(kind) and kind.__module__ == module.__name__ and not name.startswith("_")
}


@pytest.mark.parametrize("kind", sorted(CLASSES, key=repr))
def test_every_method_is_a_function_of_its_class(kind):
    methods = [name for name in dir(kind) if not name.startswith("_") and callable(getattr(kind, name))]
    assert [name for name in methods if not inspect.isfunction(inspect.getattr_static(kind, name))] == []


@pytest.mark.parametrize(
    ("kind", "name", "arguments"),
    [
        (KeyValueStore, "put", ("a", "b")),
        (Client, "propose", (1,)),
        (Lock, "acquire", ()),
        (Lock, "release", ()),
        (redpaxos.redis.asyncio.lock.Lock, "acquire", ()),
    ],
)
def test_a_mock_accepts_a_correct_call_and_refuses_a_wrong_one(kind, name, arguments):
    made = getattr(mock.create_autospec(kind, instance=True), name)
    asyncio.run(made(*arguments))
    made.assert_awaited_once_with(*arguments)
    with pytest.raises(TypeError, match="colour"):
        made(*arguments, colour="red")

    async def call():
        await getattr(subject, name)(*arguments)

    subject = object.__new__(kind)
    with mock.patch.object(kind, name, autospec=True) as patched:
        asyncio.run(call())
    patched.assert_awaited_once_with(subject, *arguments)
    assert inspect.iscoroutinefunction(getattr(subject, name))


def test_a_mock_of_a_method_that_yields_takes_its_arguments():
    store = mock.create_autospec(KeyValueStore, instance=True)
    store.items("a/")
    store.items.assert_called_once_with(prefix="a/")


def test_a_patched_end_of_a_with_gets_its_lock():
    async def enter():
        async with subject:
            pass

    subject = object.__new__(Lock)
    with mock.patch.object(Lock, "__aenter__"), mock.patch.object(Lock, "__aexit__", autospec=True) as end:
        asyncio.run(enter())
    end.assert_awaited_once_with(subject, None, None, None)
