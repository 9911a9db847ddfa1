"""Gets a certificate for each host name in the labels of services, and renews them.

usage: renew.py FILE

FILE is the secret `certificates`: all certificates, in Traefik's format. If one is missing or has less
than a third of its life left, the secret is rotated, and each Traefik gets the new one.
"""

import base64
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import tempfile
import time

SECRET = "certificates"
NOBODY = 65534
LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"


class Docker(http.client.HTTPConnection):
    """Docker's API at its socket."""

    def connect(self):
        host = os.environ.get("DOCKER_HOST", "unix:///var/run/docker.sock")
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(host.removeprefix("unix://"))


def ask(method, path, body=None):
    connection = Docker("docker", timeout=60)
    data = None if body is None else json.dumps(body)
    connection.request(method, path, data, {"Content-Type": "application/json"})
    answer = connection.getresponse()
    text = answer.read().decode()
    if answer.status >= 300:
        sys.exit(f"{method} {path}: {text}")
    return json.loads(text or "null")


def wanted_hosts():
    """Names in rules such as Host(`shop.example`) || Host(`www.shop.example`)."""
    hosts = set()
    for service in ask("GET", "/services"):
        for label, rule in (service["Spec"]["Labels"] or {}).items():
            if re.fullmatch(r"traefik\.http\.routers\..+\.rule", label):
                for names in re.findall(r"\bHost\(([^)]*)\)", rule):
                    hosts.update(re.findall(r"`([^`]+)`", names))
    return sorted(hosts)


def describe(certificate):
    """The host of a certificate, and whether it has more than a third of its life left."""
    command = ["openssl", "x509", "-noout", "-dates", "-ext", "subjectAltName"]
    shown = subprocess.run(
        command, input=certificate, text=True, check=True, stdout=subprocess.PIPE
    ).stdout
    start, end = (
        ssl.cert_time_to_seconds(re.search(f"{key}=(.*)", shown)[1]) for key in ("notBefore", "notAfter")
    )
    return re.search(r"DNS:([^,\s]+)", shown)[1], end - time.time() > (end - start) / 3


def order(host, folder):
    """Proves that the host leads here, and returns a new certificate; None if that fails."""
    command = ["certbot", "certonly", "--standalone", "--non-interactive", "--agree-tos"]
    command += ["--register-unsafely-without-email", "--cert-name", host, "--domain", host]
    command += ["--server", os.environ.get("ACME_SERVER", LETS_ENCRYPT)]
    for option in ("--config-dir", "--work-dir", "--logs-dir"):
        command += [option, folder]
    # Only certbot talks to the internet. As another user, it reaches neither the socket nor the secret.
    os.chown(folder, NOBODY, NOBODY)
    user = {"user": NOBODY, "group": NOBODY, "extra_groups": []}
    environment = os.environ | {"HOME": folder, "TMPDIR": folder}
    if subprocess.run(command, env=environment, **user).returncode != 0:
        return None
    files = {"certFile": "fullchain.pem", "keyFile": "privkey.pem"}
    return {key: open(f"{folder}/live/{host}/{name}").read() for key, name in files.items()}


def main():
    with open(sys.argv[1]) as file:
        present = json.load(file).get("tls", {}).get("certificates", [])
    known = {}
    for certificate in present:
        host, is_fresh = describe(certificate["certFile"])
        known[host] = (certificate, is_fresh)
    certificates, failed = [], []
    with tempfile.TemporaryDirectory() as folder:
        for host in wanted_hosts():
            certificate, is_fresh = known.get(host, (None, False))
            if not is_fresh:
                ordered = order(host, folder)
                if ordered is None:
                    failed.append(host)
                certificate = ordered or certificate
            if certificate:
                certificates.append(certificate)
    if certificates != present:
        data = json.dumps({"tls": {"certificates": certificates}} if certificates else {})
        secret = ask("GET", f"/secrets/{SECRET}")
        spec = secret["Spec"] | {"Data": base64.b64encode(data.encode()).decode()}
        ask("POST", f"/secrets/{secret['ID']}/update?version={secret['Version']['Index']}", spec)
        print(f"{SECRET}: {len(certificates)} certificates, rotated")
    if failed:
        sys.exit(f"no certificate for {', '.join(failed)}")


main()
