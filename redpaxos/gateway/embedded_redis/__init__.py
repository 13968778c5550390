"""The embedded Redis: a private, empty Redis or Valkey that computes what a command does to given keys.

It keeps no state between computations, and nothing is committed before it replies, so it can be killed and replaced at
any time.

    batches      sends computations in batches, and replaces a server that fails
    computation  one computation: loads the keys, runs the commands, and reads the keys back
    framing      delimits the server's output by command, and turns each command's output into one reply
    process      starts, communicates with and stops the server
"""
