"""An identity provider with the policies of real ones. It reads `policy.json` for each request, and appends to `requests`."""

import base64
import json
import ssl
import subprocess
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode

Json = dict[str, Any]
# The authorization requests. Codes and refresh tokens are indexes.
GRANTS: list[Json] = []
SESSION = {"auth_time": int(time.time()) - 3600}


def openssl(line: str, stdin: str = "") -> bytes:
    return subprocess.check_output(["openssl", *line.split()], input=stdin.encode())


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def id_token(policy: Json, grant: Json, scope: str) -> str:
    now = int(time.time())
    # Over half of its life has passed, so every use refreshes it.
    claims = {"iss": ISSUER, "aud": grant["client_id"], "email": "ann@example.com", "iat": now - 7200, "exp": now + 3600}
    claims |= {"auth_time": grant["auth_time"], "groups": ["research"] if "groups" in scope else None}
    text = ".".join(encode(json.dumps(part).encode()) for part in [{"alg": "RS256"}, claims | policy.get("claims", {})])
    return f"{text}.{encode(openssl('dgst -sha256 -sign provider.key', text))}"


def authorize(policy: Json, form: Json) -> Json:
    if set(form["scope"].split()) & set(policy.get("unassigned", [])):
        return {"error": "invalid_scope"}
    if "consent" in form.get("prompt", "") and policy.get("refuses_consent"):
        return {"error": "access_denied"}
    if "login" in form.get("prompt", "") and not policy.get("ignores_prompt"):
        SESSION["auth_time"] = int(time.time())
    GRANTS.append(form | SESSION)
    return {"code": str(len(GRANTS) - 1)}


def token(policy: Json, form: Json) -> Json:
    code = form.get("code") or form.get("device_code") or form["refresh_token"]
    grant, is_refresh = GRANTS[int(code)], "refresh_token" in form
    scope = (form if is_refresh else grant).get("scope", "")
    if "offline_access" in scope and policy.get("online_only"):
        return {"error": "not_allowed"}
    if is_refresh and scope and policy.get("refuses_refresh_scope"):
        return {"error": "invalid_scope"}
    response = {"token_type": "Bearer", "access_token": "unused"}
    if "openid" in scope:
        response["id_token"] = id_token(policy, grant, scope)
    if "consent" in grant.get("prompt", "") or not policy.get("needs_consent"):
        response["refresh_token"] = code
    return response


def respond(policy: Json, path: str, form: Json) -> Json:
    if path == "/keys":
        return {"keys": [{"kty": "RSA", "n": encode(MODULUS), "e": "AQAB"}]}
    if path == "/.well-known/openid-configuration":
        endpoints = {f"{name}_endpoint": f"{ISSUER}/{name}" for name in ["authorization", "device_authorization", "token"]}
        scopes = ["openid", "email", "profile", "groups", "offline_access"]
        return {"issuer": ISSUER, "jwks_uri": f"{ISSUER}/keys", "scopes_supported": scopes, **endpoints}
    if path == "/authorization":
        return authorize(policy, form)
    if "client_id" not in form or form.get("client_secret") != policy.get("secrets", {}).get(form["client_id"]):
        return {"error": "invalid_client"}
    if path == "/token":
        return token(policy, form)
    begun = authorize(policy, form)
    return begun | {"device_code": begun.get("code"), "user_code": "U", "verification_uri": ISSUER, "expires_in": 600}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        policy = json.loads(Path("policy.json").read_text())
        path, _, query = self.path.partition("?")
        form = dict(parse_qsl(query or self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()))
        with Path("requests").open("a") as log:
            log.write(json.dumps({"path": path, **form}) + "\n")
        if policy.get("basic_only") and self.command == "POST":
            pair = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
            form["client_id"], _, form["client_secret"] = pair.partition(":")
        while path == "/token" and Path("hang").exists():
            time.sleep(0.1)
        response = respond(policy, path, form)
        if path == "/authorization":
            self.send_response(302)
            self.send_header("Location", f"{form['redirect_uri']}?{urlencode(response | {'state': form['state']})}")
        else:
            self.send_response(400 if "error" in response else 200)
        body = json.dumps(response).encode()
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET


openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=id -addext subjectAltName=IP:127.0.0.1 -out provider.crt -keyout provider.key")
MODULUS = bytes.fromhex(openssl("rsa -in provider.key -noout -modulus").decode().removeprefix("Modulus="))
server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("provider.crt", "provider.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
ISSUER = f"https://127.0.0.1:{server.server_port}"
print(ISSUER, flush=True)
server.serve_forever()
