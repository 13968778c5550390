"""Check whether the answers that clients got fit one order of all operations.

history    operations of clients, with answers and times, and their file format
models/    the sequential objects that histories are compared with
check      the check, and its three verdicts
search     prepares the history of a key, and searches for an order of its operations
shrinking  reduces a history without an order to the few operations that contradict each other
page       draws histories, and shows why one has no order

An *unknown* operation got no answer, and may or may not have taken effect. The *culprit* is the operation whose answer
fits no order. What an object *shows* is the part of its state that operations depend on, such as a key's value.
"""
