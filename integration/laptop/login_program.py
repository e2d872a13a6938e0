"""Print an administrator's certificate for a lab cluster that expires within seconds, as a credential plugin does.

The arguments are the cluster's folder with keys, and how many seconds before the expiry the plugin announces it.
"""

import json
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

LIFETIME = timedelta(seconds=8)


def main():
    folder = Path(sys.argv[1])
    key = ec.generate_private_key(ec.SECP256R1())
    end = datetime.now(UTC).replace(microsecond=0) + LIFETIME
    names = [(NameOID.ORGANIZATION_NAME, "system:masters"), (NameOID.COMMON_NAME, "admin")]
    certificate = x509.CertificateBuilder(
        issuer_name=x509.load_pem_x509_certificate((folder / "ca.crt").read_bytes()).subject,
        subject_name=x509.Name([x509.NameAttribute(*each) for each in names]),
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=end - timedelta(hours=1),
        not_valid_after=end,
    ).sign(serialization.load_pem_private_key((folder / "ca.key").read_bytes(), None), hashes.SHA256())
    pem = serialization.Encoding.PEM
    status = {
        "clientCertificateData": certificate.public_bytes(pem).decode(),
        "clientKeyData": key.private_bytes(
            pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ).decode(),
        "expirationTimestamp": (end - timedelta(seconds=float(sys.argv[2]))).isoformat(),
    }
    json.dump({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status}, sys.stdout)


if __name__ == "__main__":
    main()
