"""A broker and a result backend for Celery. They need the extra `celery`, and are found by the scheme `raftdeck://`."""
