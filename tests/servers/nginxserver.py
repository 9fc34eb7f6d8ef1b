"""An nginx of the test's own, before an application: over http and over TLS."""

from __future__ import annotations

import http.client
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from servers.packages import Recipe, find
from servers.process import HOST, Server, free_port

if TYPE_CHECKING:
    from collections.abc import Mapping

RECIPE = Recipe("nginx", ("nginx",), ("nginx",), skip="iproute2|lib.*-dev")
_SETTINGS = """\
daemon off; master_process off; worker_processes 1; pid {folder}/pid; error_log stderr;
events {{ worker_connections 256; }}
http {{
  access_log off;
  client_body_temp_path {folder}/a; proxy_temp_path {folder}/b; fastcgi_temp_path {folder}/c;
  uwsgi_temp_path {folder}/d; scgi_temp_path {folder}/e;
  server {{
    listen {host}:{port};
    listen {host}:{secure_port} ssl;
    ssl_certificate {folder}/certificate.pem; ssl_certificate_key {folder}/key.pem;
{locations}
  }}
}}
"""


class NginxServer(Server):
    """An nginx that passes on what is below some paths.

    Attributes:
        secure_port: where it speaks TLS, with a certificate that it has signed itself.
    """

    name = "nginx"

    def __init__(self, locations: str, files: Mapping[str, str]) -> None:
        """`locations`: as in its settings; `{folder}` is where `files` lie."""
        self._locations, self._files = locations, files
        self.secure_port = free_port()
        super().__init__(find(RECIPE))

    @property
    def url(self) -> str:
        """Without TLS."""
        return f"http://{HOST}:{self.port}"

    def prepare(self) -> None:
        """Sign a certificate."""
        key = ec.generate_private_key(ec.SECP256R1())
        name, now = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "test")]), datetime.now(UTC)
        certificate = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(days=1))
            .not_valid_after(now + timedelta(days=1))
            .sign(key, hashes.SHA256())
        )
        pem, plain = serialization.Encoding.PEM, serialization.NoEncryption()
        self.write("certificate.pem", certificate.public_bytes(pem).decode())
        self.write("key.pem", key.private_bytes(pem, serialization.PrivateFormat.PKCS8, plain).decode())
        for file, text in self._files.items():
            self.write(file, text)

    def command(self) -> list[str]:
        """With settings of its own."""
        settings = _SETTINGS.format(
            folder=self.folder,
            host=HOST,
            port=self.port,
            secure_port=self.secure_port,
            locations=self._locations.replace("{folder}", str(self.folder)),
        )
        return [self.programs["nginx"], "-p", str(self.folder), "-c", str(self.write("nginx.conf", settings))]

    def answers(self) -> bool:
        """It has something to say."""
        connection = http.client.HTTPConnection(HOST, self.port, timeout=5.0)
        try:
            connection.request("GET", "/")
            return connection.getresponse().status > 0
        finally:
            connection.close()
