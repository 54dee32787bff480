"""The differential test of traffic: our cluster beside Kubernetes with kube-proxy.

A seed generates a history (`histories.py`): steps that change a Service and its pods, and steps in
which a client uses it (`steps.py`). Each cluster plays the history at its own pace (`player.py`),
and yields what the clients saw (`outcomes.py`). `judge.py` compares the two transcripts, and
`known.py` has what docs/differences.md allows. `compare.py` runs all that for many seeds at once.

A pod only sleeps. The test itself opens the sockets of servers and clients inside the pods' network
namespaces, so it holds both ends of a connection, and later histories can reuse a pod (`pods.py`).
"""
