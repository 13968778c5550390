"""The JSON channels, which let people and programs in any language propose and subscribe without a library.

Requests: `{"value": …, "id": "…"}` appends to the log, `{"decree": "…", "value": …}` proposes a decree,
`{"decree": "…"}` queries a decree, and `{"read": …, "reply": "…"}` reads a page of the log.
`{"lookup": "…", "reply": "…"}` asks for the revision of an id.

Responses: one JSON object for each chosen command, and one for each rejected proposal. A value is returned as the exact
text that was proposed. With `"reply"`, the response is also published to a channel of that name.

A proposal for the log may have `"values": […]` instead of a value, and the conditions `"if_last_revision"` and
`"after"`. It may name a `"stream"` with the condition `"if_version"`, or several streams in `"appends"`. Any of these
makes it an `Append`. Any proposal for the log may have `"headers"`.

A proposal with `"delay_ms"` or `"at"` is appended later, unless `{"cancel": "…"}` prevents that (requests/delays.py).
"""

PROPOSE = "propose"
CHOSEN = "chosen"
REJECTED = "rejected"


def reply_channel(name: str) -> str:
    """Return the JSON channel that receives the responses to requests with `"reply": name`."""
    return f"reply:{name}"
