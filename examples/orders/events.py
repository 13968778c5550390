"""The events of an order. An order's status is the type of its last event."""

from decimal import Decimal
from typing import Annotated, ClassVar, Literal

from pydantic import BaseModel, Field, TypeAdapter

PREFIX = "order/"  # Each order is a stream, such as order/7.
ERASED = {"type": "erased"}  # The only event that remains of an erased order.


class Placed(BaseModel):
    may_follow: ClassVar = {"new"}
    type: Literal["placed"] = "placed"
    item: str = Field(min_length=1, max_length=200)
    total: Decimal = Field(gt=0, max_digits=12, decimal_places=2)


class Paid(BaseModel):
    may_follow: ClassVar = {"placed"}
    type: Literal["paid"] = "paid"


class Cancelled(BaseModel):
    may_follow: ClassVar = {"placed"}
    type: Literal["cancelled"] = "cancelled"
    reason: str = Field(max_length=200)


Event = Annotated[Placed | Paid | Cancelled, Field(discriminator="type")]
EVENT: TypeAdapter[Event] = TypeAdapter(Event)
