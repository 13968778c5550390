"""The process of `redpaxos actor run`.

process   starts the actor, waits for a signal or a failure, and shuts down
loading   imports the actor's class, and reports the errors of a user's code
causes    says why the process fails, however that code has configured logging
network   gives the actor the command's options, and starts its node only after its constructor
stopping  stops all Pykka actors and the process, even if some of them hang
"""
