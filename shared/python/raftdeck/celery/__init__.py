"""A broker and a result backend for Celery. They need the extra `celery`, and are found by the scheme `raftdeck://`.

| module | job |
|---|---|
| `transport`, `backend` | what kombu and Celery call |
| `publisher`, `consumer`, `messages` | messages as jobs |
| `broadcasts`, `revokes`, `chords`, `store` | what is kept in keys |
| `requests`, `housekeeping` | what runs only in a worker |
| `private_names` | what is used of Celery beyond its public interface |
| `settings`, `context` | the options, and who is calling |
"""
