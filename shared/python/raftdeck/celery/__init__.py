"""A Celery broker and result backend for the URL scheme `raftdeck://`. They need the `celery` extra.

| modules | purpose |
|---|---|
| `transport`, `backend` | the entry points for kombu and Celery |
| `publisher`, `consumer`, `messages` | sending and receiving messages as jobs |
| `broadcasts`, `revokes`, `chords`, `store` | state in the key-value store |
| `requests`, `housekeeping` | code that runs only in a worker |
| `private_names` | the private Celery APIs that we depend on |
| `settings`, `context` | the options, and the calling context |
"""
