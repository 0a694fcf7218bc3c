"""The HTTPS server of ``kubesim serve``, which exposes the in-memory apiserver (``kubesim.apiserver``) to real clients.

``process.py`` builds and runs the server. ``app.py`` is the ASGI application that handles each request.
"""
