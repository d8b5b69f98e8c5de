package stream

import "petiole/internal/jetstream/command"

// ingestOne stores an edge's message, without a batch and an annotation.
func ingestOne(m *Machine, in *command.IngestMsg) (stored bool, _ error) {
	var p prepared
	p.msg.Time, p.msg.Subject, p.msg.Header, p.msg.Data = max(in.Time, m.lastTime), in.Subject, in.Header, in.Data
	return m.ingestMsg(&command.Ingest{Edge: "e"}, &p, in, nil, new(Result))
}
