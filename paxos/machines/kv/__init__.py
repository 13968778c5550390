"""The key-value store, as a replicated state machine.

store           executes commands and answers questions
messages        its commands, questions and answers
items           the item of each key; frees those of large removals in slices
keys            all keys, in order
ephemeral_keys  which keys end with which session
history         the latest changes, for watches
watches         which watches a change concerns
snapshot        the store as bytes, and back
"""
