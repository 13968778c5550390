"""The key-value store, as a replicated state machine.

store           executes commands and answers questions
messages        its commands, questions and answers
items           the item of each key; frees those of large removals in slices
keys            all keys, in order
ephemeral_keys  which keys end with which session
lifetimes       which keys end when
transactions    checks their operations and conditions
backup          the keys as of one moment, and loading them
history         the latest changes, for watches
watches         which watches a change concerns
snapshot        the store as bytes, and back
"""
