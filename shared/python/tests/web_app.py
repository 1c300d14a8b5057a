"""A web application for WSGI and one for ASGI. Each request submits its path as a job, and gets the id of the job."""

import os

from raftdeck import AsyncClient, Client, Error

client = Client(os.environ["RAFTDECK_CONNECT"])
async_client = AsyncClient(os.environ["RAFTDECK_CONNECT"])

# Under `gunicorn --preload`, the workers inherit a client that has connections and a session.
client.submit("echo", "start", queue="starts")


def wsgi(environ, start_response):
    try:
        status, body = "200 OK", client.submit("echo", environ["PATH_INFO"], queue="wsgi@2").id
    except Error as error:
        status, body = "503 Service Unavailable", type(error).__name__
    start_response(status, [])
    return [str(body).encode()]


async def asgi(scope, receive, send):
    try:
        status, body = 200, (await async_client.submit("echo", scope["path"], queue="asgi@2")).id
    except Error as error:
        status, body = 503, type(error).__name__
    await send({"type": "http.response.start", "status": status})
    await send({"type": "http.response.body", "body": str(body).encode()})
