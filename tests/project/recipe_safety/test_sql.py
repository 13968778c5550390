"""The manual's SQL, with two copies that pause at each statement. Each test runs dozens of schedules."""

import re
from contextlib import closing

import pytest

from tests.project.recipe_safety.databases import PostgreSQL, SQLite, postgresql_server, statements
from tests.project.recipe_safety.schedules import every_schedule
from tests.project.recipe_safety.sources import block_with, execute

pytestmark = pytest.mark.slow
RESTORED = 1_800_000_000_000_000  # Tokens are this large after a restore.


@pytest.fixture(scope="module")
def postgresql():
    with postgresql_server() as directory:
        yield directory


@pytest.fixture(params=["SQLite", pytest.param("PostgreSQL", marks=pytest.mark.needs("PostgreSQL"))])
def database(request, tmp_path):
    if request.param == "SQLite":
        database = SQLite(tmp_path / "books.db")
    else:
        database = PostgreSQL(request.getfixturevalue("postgresql"))
    with closing(database.admin):
        yield database


def sell_chairs(database, fence, read, write):
    """Yield how many chairs of ten are sold and left after each schedule."""
    schema = "CREATE TABLE stock AS SELECT 'chair' AS item, 10 AS count; CREATE TABLE sales (item TEXT);"
    schema += block_with("locks.md", "ALTER TABLE")

    def sell(copy):
        with database.connect(copy) as shop, copy.cluster.lock("stock") as lock:
            token = {"token": RESTORED + lock.token}
            if fence and not shop.execute(fence, token).rowcount:
                return
            [(left,)] = shop.execute(read).fetchall()
            with shop:
                if shop.execute(write, token | {"count": left - 1}).rowcount:
                    shop.execute("INSERT INTO sales VALUES ('chair')")

    for _ in every_schedule(sell, prepare=lambda _: database.reset(schema)):
        yield from database.rows("SELECT (SELECT count(*) FROM sales), count FROM stock")


def test_the_fencing_sql_loses_no_update(database):
    assert set(sell_chairs(database, *statements(block_with("locks.md", "UPDATE stock")))) == {(1, 9), (2, 8)}


def test_a_token_that_is_raised_only_by_the_write_loses_an_update(database):
    write = "UPDATE stock SET count = :count, token = :token WHERE token <= :token"
    assert (2, 9) in sell_chairs(database, None, "SELECT count FROM stock", write)


def split_schema(source):
    """Return the schema of a program, and the program without the statements that open and create its database."""
    setup = re.search(r'books = sqlite3.connect.*\nbooks.execute\w*\("+([^"]*)"+\)\n', source)
    return setup[1], source.replace(setup[0], "")


def test_the_billing_example_accepts_no_write_after_one_of_a_later_holder(database):
    program = block_with("locks.md", "def bill")
    schema = ";".join(re.findall(r'^books.execute\("(.*)"\)', program, re.MULTILINE))
    source = program[program.index("def bill") : program.index("with redpaxos")]
    accepted = []

    def work(copy):
        with database.connect(copy) as books, copy.cluster.lock("billing") as lock:
            bill = execute(source, copy, books=books)["bill"]
            token = RESTORED + lock.token
            for _ in range(2):
                if not bill(token):
                    return
                accepted.append(token)

    for _ in every_schedule(work, prepare=lambda _: database.reset(schema)):
        assert accepted == sorted(accepted)
        assert database.rows("SELECT invoices, token FROM billing") == [(len(accepted), accepted[-1])]
        accepted.clear()


def final_rows(database, source, table):
    """Yield the rows of a table after each schedule of a program."""
    schema, source = split_schema(source.partition("\nprint(")[0])

    def program(copy):
        with database.connect(copy) as books:
            execute(source, copy, books=books)

    for _ in every_schedule(program, prepare=lambda _: database.reset(schema)):
        yield tuple(value for (value,) in database.rows(f"SELECT * FROM {table}"))


def projection(*, unordered=False):
    """Return the manual's projection. Each copy gets every entry, as a frozen worker and its successor can.

    With `unordered`, the chair is parked in a first run, so the table passes it.
    """
    source = block_with("consumers.md", "INTO handled").replace('consumer("sales")', "consumer(cluster.name)")
    (run,) = re.findall(r"    cluster.consumer\(cluster.name\).run\(apply, .*\n", source)
    if not unordered:
        return source
    without_chairs = "lambda entry: apply(entry) if entry.value != 'chair' else 1 / 0, attempts=1"
    options = "unordered=True, from_revision='start'"
    runs = [run.replace("apply,", f"{handler}, {options},") for handler in (without_chairs, "apply")]
    return source.replace(run, "".join(runs))


def test_two_copies_apply_each_entry_of_the_log_once(database):
    assert set(final_rows(database, projection(), "sales")) == {("chair", "table")}


def test_two_unordered_copies_apply_an_entry_once_that_a_later_one_has_passed(database):
    assert set(final_rows(database, projection(unordered=True), "sales")) == {("table", "chair")}


def test_storing_the_last_key_loses_an_entry_that_a_later_one_has_passed(database):
    if_higher = "SELECT * FROM (SELECT ? AS new) AS own WHERE new > (SELECT coalesce(max(key), '') FROM handled)"
    source = projection(unordered=True).replace("(key) VALUES (?)", f"(key) {if_higher}")
    assert ("table",) in final_rows(database, source, "sales")


def test_a_key_that_is_not_unique_applies_an_entry_twice(database):
    source = projection().replace(" PRIMARY KEY", "")
    assert any(rows.count("chair") == 2 for rows in final_rows(database, source, "sales"))


def test_a_job_that_stores_its_key_takes_effect_once(database):
    assert set(final_rows(database, block_with("jobs.md", "INTO jobs"), "refunds")) == {(7,)}


def test_a_job_without_a_unique_key_takes_effect_twice(database):
    source = block_with("jobs.md", "INTO jobs").replace(" PRIMARY KEY", "")
    assert (7, 7) in final_rows(database, source, "refunds")
