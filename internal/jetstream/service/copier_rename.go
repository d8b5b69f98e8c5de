package service

import (
	"bytes"
	"cmp"
	"strconv"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
)

// renamer gives an origin's messages the subjects and headers that they get in the copying stream.
// It runs before the messages are logged, so a replay does not depend on it.
type renamer struct {
	transforms []*stream.Transform
	// name and selection are the parts of the header Nats-Stream-Source that are the same for all
	// messages of a source. They are empty for a mirror.
	name, selection string

	// These buffers are reused for each batch.
	headers, value []byte
}

func newRenamer(src *api.StreamSource, mirror bool) (r renamer) {
	for _, t := range src.SubjectTransforms {
		// Skip transforms without a destination, which only select messages. No error is expected
		// for the others: they were validated with the configuration.
		if mapping, err := stream.NewTransform(cmp.Or(t.Source, ">"), t.Destination); t.Destination != "" && err == nil {
			r.transforms = append(r.transforms, mapping)
		}
	}
	if !mirror {
		name, filters, destinations := src.Identity()
		r.name, r.selection = name+" ", " "+filters+" "+destinations+" "
	}
	return r
}

// apply rewrites the subjects and headers of msgs in place. The new headers are valid until the
// next call. identity is the origin stream's identity.
func (r *renamer) apply(msgs []command.CopyMsg, identity string) {
	r.headers = r.headers[:0]
	if len(msgs) == 0 { // an idle mirror or source should not keep its buffer
		r.headers = nil
	}
	for i := range msgs {
		m := &msgs[i]
		m.Header = r.header(m, identity)
		for _, t := range r.transforms {
			if to, ok := t.Apply(m.Subject); ok {
				m.Subject = to
				break
			}
		}
	}
}

// header returns a message's header block without the publish conditions, such as an expected
// sequence, which the origin stream has already checked. For a source it also sets
// Nats-Stream-Source, replacing any value from an earlier copying of the message.
func (r *renamer) header(m *command.CopyMsg, identity string) []byte {
	block := m.Header
	for key := range wire.Headers(m.Header) {
		if r.drops(key) {
			block = wire.WithoutHeaders(nil, block, r.drops)
			break
		}
	}
	if r.name == "" {
		return block
	}
	r.value = strconv.AppendUint(append(r.value[:0], r.name...), m.Seq, 10)
	r.value = append(append(r.value, r.selection...), m.Subject...)
	if identity != "" {
		r.value = append(append(r.value, ' '), identity...)
	}
	start := len(r.headers)
	r.headers = wire.WithHeader(r.headers, block, stream.HeaderStreamSource, string(r.value))
	return r.headers[start:len(r.headers):len(r.headers)]
}

func (r *renamer) drops(key []byte) bool {
	return bytes.HasPrefix(key, []byte("Nats-Expected-")) || bytes.HasPrefix(key, []byte("Nats-Batch-")) ||
		r.name != "" && string(key) == stream.HeaderStreamSource
}
