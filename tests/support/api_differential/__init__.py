"""The differential test of the API: our API server beside kube-apiserver.

A seed picks a kind (`kinds.py`) and generates a short history of requests on one object
(`histories.py`), each with an edit that is derived from the schema (`edits.py`). The history is
played on both servers (`player.py`). Their responses, lists, tables and watch events must be the
same JSON, apart from what each server generates (`masks.py`). Free-form parts must be the same
bytes (`free_form.py`). A history that differs is shrunk (`compare.py`).
"""
