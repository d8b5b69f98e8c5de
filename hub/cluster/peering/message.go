package peering

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/base/varint"
	"petiole/internal/nats/broker"
)

// Flags of a message.
const (
	fromClient = 1 << iota // a client has published the message, and had permission to
	redirected             // the message is delivered to the subscribers of a subject other than its own
	sole                   // the flag for broker.Forwarded.Sole
	mapped                 // the message is a reply to a subject that was rewritten to cross a gateway; see broker.ReplyPrefix
)

// movesShift is the bit position at which [broker.Forwarded.Moves] is stored in a message's flags
// byte.
const movesShift = 4

// maxInterned limits how many queue group names, and how many client descriptions, a connection
// caches.
const maxInterned = 10_000

// AppendMessage appends a message as a frame.
func AppendMessage(dst []byte, t Type, m *broker.Forwarded) []byte {
	return endFrame(appendForwarded(beginFrame(dst, t), m), len(dst))
}

func appendForwarded(dst []byte, m *broker.Forwarded) []byte {
	flags := m.Moves << movesShift
	if m.Asked {
		flags |= fromClient
	}
	if len(m.To)+len(m.Note) > 0 {
		flags |= redirected
	}
	if m.Sole {
		flags |= sole
	}
	if len(m.Node) > 0 {
		flags |= mapped
	}
	dst = append(dst, flags)
	dst = appendText(dst, m.Account)
	dst = appendText(dst, m.Subject)
	if len(m.Note) > 0 { // no flag bit is left for the optional Note field, so its presence is signalled as a redirection to an empty subject
		dst = appendText(appendText(dst, ""), m.Note)
	}
	if flags&redirected != 0 {
		dst = appendText(dst, m.To)
	}
	if len(m.Node) > 0 {
		dst = appendText(dst, m.Node)
	}
	dst = appendText(dst, m.Reply)
	dst = binary.AppendUvarint(dst, uint64(len(m.Groups)))
	for _, g := range m.Groups {
		dst = appendText(dst, g)
	}
	dst = appendText(dst, m.Header)
	return append(dst, m.Data...)
}

// decodeMessage decodes a message into m without allocating. The returned account and the fields of
// m share memory with content. The map groups caches the names of queue groups.
func decodeMessage(content []byte, m *broker.Forwarded, groups map[string]string) (account []byte, err error) {
	if len(content) == 0 {
		return nil, fmt.Errorf("message: %w", ErrMalformed)
	}
	in := varint.NewReader(content[1:])
	flags := content[0]
	m.Asked, m.Moves, m.To = flags&fromClient != 0, flags>>movesShift, nil
	account, m.Subject = in.Bytes(), in.Bytes()
	m.Note, m.Partial = nil, false
	if flags&redirected != 0 {
		m.To = in.Bytes()
		if len(m.To) == 0 {
			m.Note, m.To = in.Bytes(), in.Bytes()
		}
	}
	m.Sole, m.Node = flags&sole != 0, nil
	if flags&mapped != 0 {
		m.Node = in.Bytes()
	}
	m.Reply = in.Bytes()
	m.Groups = m.Groups[:0]
	for range in.Uint() {
		if in.Failed() {
			break
		}
		name := in.Bytes()
		g, ok := groups[string(name)]
		if !ok {
			if len(groups) >= maxInterned {
				clear(groups)
			}
			g = string(name)
			groups[g] = g
		}
		m.Groups = append(m.Groups, g)
	}
	m.Header = in.Bytes()
	m.Data = in.Rest()
	if in.Failed() {
		return nil, fmt.Errorf("message: %w", ErrMalformed)
	}
	return account, nil
}
