"""Measure the requests that an event loop serves, for the node's metrics and log. Nothing here affects the protocol.

meter        counts requests and rejections, and finds the response to each sampled request
latency      times a sample of the requests of one kind
request_log  logs each request's id and what became of it, at the debug level
stall        detects that a leader gets no majority for its next slot
"""
