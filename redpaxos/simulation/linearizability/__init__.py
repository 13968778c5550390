"""Check whether the responses that clients received are consistent with a single order of all operations.

history    client operations with their results and times, and their file format
models/    the sequential specifications that histories are checked against
check      the check, and its three verdicts
search     prepares the history of a key, and searches for an order of its operations
shrinking  reduces a non-linearizable history to the few operations that contradict each other
page       renders histories, and shows why one is not linearizable

An *unknown* operation received no response, and may or may not have taken effect. The *culprit* is the operation whose
result fits no order. An object *shows* the part of its state that operations depend on, such as a key's value.
"""
