package ingest

import protocol "petiole/internal/nats/wire"

// reserved matches the headers and user properties that only the hub may set in exported messages.
var reserved = protocol.ReservePrefix("Petiole-")
