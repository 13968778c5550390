"""Measure the requests that an actor serves, for the node's metrics. Nothing here affects the protocol.

meter    counts requests and rejections, and finds the response to each sampled request
latency  times a sample of the requests of one kind
"""
