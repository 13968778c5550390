"""A row keeps its class, and an attribute that a method has deleted stays deleted."""

from dataclasses import dataclass

from tests.classes.classes import Host


@dataclass
class Row:
    def __post_init__(self):
        object.__setattr__(self, "code", 1)


class Closed(Row):
    pass


@dataclass
class NewRow(Row):
    note: str = ""


class Rows:
    row: Row = Row()

    def close(self) -> None:
        self.row.__class__ = Closed

    def use_code(self) -> None:
        del self.row.code

    def show(self) -> str:
        return f"{type(self.row).__name__} {vars(self.row)}"


class NewRows(Rows):
    row: NewRow = NewRow()


def test_a_changed_class_is_stored():
    host = Host(Rows)
    host.call("close")
    assert host.restarted().call("show") == "Closed {'code': 1}"


def test_a_deleted_attribute_is_not_derived_again_after_a_deploy():
    host = Host(Rows)
    host.call("use_code")
    assert host.restarted(NewRows).call("show") == "NewRow {'note': ''}"
