"""Compare the relay's reading of HTTP/2 with the library h2."""

from h2.connection import H2Connection
from h2.events import ConnectionTerminated

from meshkit.services.expose.pod.envoy_cancellations import REFUSAL, has_canceled_request

HEADERS = ((":method", "PUT"), (":scheme", "http"), (":authority", "web"), (":path", "/"))
RESET_FRAME = bytes.fromhex("000004 03 00 00000001 00000008")


def start_upload():
    """Return a client whose request has a body that looks like a reset."""
    client = H2Connection()
    client.initiate_connection()
    client.send_headers(1, HEADERS)
    client.send_data(1, RESET_FRAME * 100)
    return client


def test_only_a_reset_counts_as_a_canceled_request():
    client = start_upload()
    sent = client.data_to_send()
    client.reset_stream(1)

    assert not any(has_canceled_request(sent[:size]) for size in range(len(sent) + 1))
    assert has_canceled_request(sent + client.data_to_send())


def test_http1_has_no_canceled_requests():
    assert not has_canceled_request(b"PUT /abcdef HTTP/1.1\r\n\r\n" + RESET_FRAME)


def test_refusal_names_no_stream_as_processed():
    *_, last = start_upload().receive_data(REFUSAL)

    assert isinstance(last, ConnectionTerminated)
    assert (last.last_stream_id, last.error_code) == (0, 0)
