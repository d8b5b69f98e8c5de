package quic

import (
	"cmp"
	"net"

	"golang.org/x/net/ipv4"
)

const (
	offloadAfter = 64       // the number of full batches after which a socket counts as busy
	maxJoined    = 64 << 10 // the most bytes that the system joins into one message
	controlSize  = 256      // room for the control messages of one message, in bytes
)

// batchReader reads datagrams in batches. When its socket has become busy, it lets the system join
// consecutive datagrams of one sender (generic receive offload), and splits them again. The system then
// handles them as one packet. That needs large buffers, which a quiet socket never gets.
type batchReader struct {
	sock  *net.UDPConn
	batch *ipv4.PacketConn // despite its package it works for IPv6 too
	full  int              // the number of full batches so far, up to offloadAfter

	joined []ipv4.Message // nil without offload
	unread []ipv4.Message // a part of joined
	at     int            // the bytes of unread[0] that were passed on
	size   int            // of its datagrams; the last may be shorter
}

func newBatchReader(sock *net.UDPConn) *batchReader {
	return &batchReader{sock: sock, batch: ipv4.NewPacketConn(sock)}
}

// read is [ipv4.PacketConn.ReadBatch] for messages with one buffer each.
func (r *batchReader) read(ms []ipv4.Message, flags int) (n int, err error) {
	if r.joined == nil {
		n, err = r.batch.ReadBatch(ms, flags)
		if n == len(ms) && r.full < offloadAfter {
			r.full++
			if r.full == offloadAfter {
				r.offload(len(ms))
			}
		}
		return n, err
	}
	if len(r.unread) == 0 {
		got, err := r.batch.ReadBatch(r.joined, flags)
		if err != nil {
			return 0, err
		}
		r.unread = r.joined[:got]
	}
	for ; n < len(ms) && len(r.unread) > 0; n++ {
		r.next(&ms[n])
	}
	return n, nil
}

// offload turns the offload on for batches of n messages, if the system has it.
func (r *batchReader) offload(n int) {
	if !joinDatagrams(r.sock) {
		return
	}
	for range n {
		r.joined = append(r.joined, ipv4.Message{Buffers: [][]byte{make([]byte, maxJoined)}, OOB: make([]byte, controlSize)})
	}
}

// next moves one datagram to m. Like the system, it truncates one that is too large.
func (r *batchReader) next(m *ipv4.Message) {
	from := &r.unread[0]
	if r.at == 0 {
		size, start, end := datagramSize(from.OOB[:from.NN])
		from.NN = start + copy(from.OOB[start:], from.OOB[end:from.NN]) // m has room only for the other control messages
		r.size = cmp.Or(size, from.N)
	}
	end := min(r.at+r.size, from.N)
	m.N, m.NN, m.Addr = copy(m.Buffers[0], from.Buffers[0][r.at:end]), copy(m.OOB, from.OOB[:from.NN]), from.Addr
	r.at = end
	if end == from.N {
		r.unread, r.at = r.unread[1:], 0
	}
}
