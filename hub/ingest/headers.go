package ingest

import protocol "petiole/internal/protocol/wire"

// reserved matches the headers that only the hub may set in exported messages.
var reserved protocol.Reserved = func(line []byte) bool { return protocol.HasPrefixFold(line, "Petiole-") }
