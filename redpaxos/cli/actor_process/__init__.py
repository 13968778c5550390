"""The processes of `redpaxos actor run` and `redpaxos consumer run --handler`.

Both
    base        handles signals, and shuts down
    loading     imports a user's code, and reports its errors
    causes      says why the process fails, however that code has configured logging
    stopping    stops all Pykka actors and the process, even if some of them hang

`actor run`
    process     starts the actor, and waits for a signal or a failure
    network     gives the actor the command's options, and starts its node only after its constructor

`consumer run --handler`
    worker      starts the actors, a client and a worker, and waits for a signal or a failure
    handlers    checks the actor class, or creates one for a function
    monitoring  the probes and the metrics
"""
