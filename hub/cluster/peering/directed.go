package peering

import (
	"cmp"
	"encoding/binary"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/nats/broker"
)

// These flags are part of the encoded description of a client.
const (
	clientHeaders = 1 << iota
	clientNoResponders
)

// MaxHops bounds how often a message that is addressed to a node's internal handlers (a directed
// message) is forwarded, whatever the handlers do.
const MaxHops = 16

// AppendDirected appends a frame with a directed message, which is one that goes only to the
// receiving node's internal handlers. It increments the message's hop count. server is this node's
// name.
func AppendDirected(dst []byte, server, account string, m *broker.Msg) []byte {
	at := len(dst)
	dst = binary.AppendUvarint(beginFrame(dst, TypeDirected), uint64(m.Hops)+1)
	dst = appendText(dst, account)
	var room [256]byte
	dst = appendText(dst, appendClient(room[:0], server, m.Client))
	dst = appendText(appendText(appendText(dst, m.Subject), m.Reply), m.Header)
	return endFrame(append(dst, m.Data...), at)
}

// decodeDirected decodes a message for internal handlers into m, whose fields then share memory
// with content. The map clients caches decoded client descriptions by their encoding.
func decodeDirected(content []byte, m *broker.Msg, clients map[string]*broker.ClientInfo) (account []byte, err error) {
	in := varint.NewReader(content)
	hops, account, client := in.Uint(), in.Bytes(), in.Bytes()
	*m = broker.Msg{Subject: in.Bytes(), Reply: in.Bytes(), Header: in.Bytes(), Hops: uint8(min(hops, MaxHops))}
	m.Data = in.Rest()
	if in.Failed() || len(client) == 0 {
		return account, readErr(&in, "directed message")
	}
	m.Client, m.Origin = clients[string(client)], broker.FromClient
	if m.Client == nil {
		if m.Client, err = decodeClient(client); err != nil {
			return nil, err
		}
		if len(clients) >= maxInterned {
			clear(clients)
		}
		clients[string(client)] = m.Client
	}
	return account, nil
}

// appendClient appends the encoded description of a client. It appends nothing if c is nil, which
// means that the server itself has sent the message.
func appendClient(dst []byte, server string, c *broker.ClientInfo) []byte {
	if c == nil {
		return dst
	}
	var flags uint64
	if c.Headers {
		flags |= clientHeaders
	}
	if c.NoResponders {
		flags |= clientNoResponders
	}
	for _, n := range [...]uint64{flags, uint64(c.Start().UnixMicro()), uint64(c.RTT()), c.ID, uint64(c.Port)} {
		dst = binary.AppendUvarint(dst, n)
	}
	for _, s := range [...]string{cmp.Or(c.Server, server), c.Account, c.User, c.Name, c.Lang, c.Version, c.IP} {
		dst = appendText(dst, s)
	}
	return dst
}

func decodeClient(b []byte) (*broker.ClientInfo, error) {
	in := varint.NewReader(b)
	flags, start, rtt := in.Uint(), time.UnixMicro(int64(in.Uint())), time.Duration(in.Uint())
	c := broker.ClientInfo{ID: in.Uint(), Port: int(in.Uint()), Headers: flags&clientHeaders != 0, NoResponders: flags&clientNoResponders != 0}
	for _, s := range [...]*string{&c.Server, &c.Account, &c.User, &c.Name, &c.Lang, &c.Version, &c.IP} {
		*s = in.Text()
	}
	return broker.RemoteClient(c, start, rtt), readErr(&in, "client")
}
