"""Test the keeper's page with the certificates."""

import json

from mesh.keeper.test_renewal import AKS, Cluster
from meshkit.mesh.consul import names
from meshkit.mesh.federation import manifests
from meshkit.mesh.keeper.pod import public_certificates
from meshkit.mesh.keeper.pod.objects import ClusterObjects


def test_page_has_all_certificates_and_no_key():
    cluster = Cluster(days=0)
    pem, key = cluster.series.pairs[0]
    cluster.put(manifests.create_server_secret(AKS, (pem + key.reveal(), key)))
    page = public_certificates.create_page(ClusterObjects(cluster, "consul"))
    assert json.loads(b"".join(page.parts)) == {
        names.CA: [cluster.authority.certificate_pem],
        names.SERVER_CERT: [pem],
        names.FUTURE_CERTS: [each for each, _ in cluster.series.pairs],
    }
