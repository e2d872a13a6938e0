"""Receive spans with OpenTelemetry's own gRPC service."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import grpc
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc


class Collector(trace_service_pb2_grpc.TraceServiceServicer):
    """Keeps each span with the name of its service."""

    def __init__(self, port):
        self.port = port
        self.spans = []

    def Export(self, request, _context):  # noqa: N802 - the name is OTLP's
        for each in request.resource_spans:
            service = get_attributes(each.resource)["service.name"]
            self.spans += [(service, span) for scope in each.scope_spans for span in scope.spans]
        return trace_service_pb2.ExportTraceServiceResponse()

    def list_descendants(self, span_id):
        """Return the child of a span, the child's child and so on."""
        for service, span in self.spans:
            if span.parent_span_id == span_id:
                return [(service, span), *self.list_descendants(span.span_id)]
        return []


def get_attributes(message):
    return {each.key: each.value.string_value for each in message.attributes}


@contextmanager
def run_collector():
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool)
        collector = Collector(server.add_insecure_port("127.0.0.1:0"))
        trace_service_pb2_grpc.add_TraceServiceServicer_to_server(collector, server)
        server.start()
        try:
            yield collector
        finally:
            server.stop(None).wait()
