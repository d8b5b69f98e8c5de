package tcp

import (
	"context"
	"errors"
	"math/bits"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// wire is the socket below TLS. It notices bytes as they arrive, because on a slow line a whole TLS
// record takes seconds.
type wire struct {
	net.Conn
	arrivals, received, sent atomic.Uint64
	packets                  atomic.Uint64 // estimate of the packets that carried the sent bytes
	heard                    atomic.Int64  // time of the latest arrival, in nanoseconds since born
	born                     time.Time

	// Only the goroutine that reads uses these.
	failed  error  // the socket's read error
	partial bool   // bytes have arrived since the last whole segment
	stalled func() // called before a read that waits for the rest of a segment; nil during the handshake

	// Only overhead uses these.
	acks      uint64 // packets without data that the system has sent
	acksAsked time.Time

	// Only the handshake uses these.
	asked time.Time     // its first write
	rtt   time.Duration // from then to the next arrival
}

func (w *wire) Read(p []byte) (int, error) {
	if w.partial && w.stalled != nil {
		w.stalled()
	}
	n, err := w.Conn.Read(p)
	w.failed = err
	if n > 0 {
		if w.stalled == nil && w.rtt == 0 && !w.asked.IsZero() {
			w.rtt = time.Since(w.asked)
		}
		w.partial = true
		w.heard.Store(int64(time.Since(w.born)))
		w.received.Add(uint64(n))
		w.arrivals.Add(1)
	}
	return n, err
}

func (w *wire) Write(p []byte) (int, error) {
	if w.sent.Load() == 0 {
		w.asked = time.Now()
	}
	n, err := w.Conn.Write(p)
	w.sent.Add(uint64(n))
	size := packetSize(w.Conn)
	w.packets.Add(uint64((n + size - 1) / size))
	return n, err
}

// overhead estimates the bytes that TCP and IP have added to those sent. The caller holds the
// connection's lock.
func (w *wire) overhead() uint64 {
	sock, repeated := w.Conn, uint64(0)
	if m, ok := sock.(*metered); ok {
		sock, repeated = m.Conn, m.repeated.Load()
	}
	if time.Since(w.acksAsked) >= 5*askEvery {
		w.acks, w.acksAsked = max(bareAcks(sock), w.acks), time.Now()
	}
	return (w.packets.Load()+w.acks)*uint64(headerSize(sock)) + repeated
}

// traffic returns the bytes of both directions.
func (w *wire) traffic() uint64 { return w.sent.Load() + w.received.Load() }

// silence returns the time since the latest arrival.
func (w *wire) silence() time.Duration { return time.Since(w.born) - time.Duration(w.heard.Load()) }

// Sizes for estimating the traffic of a socket, in bytes.
const (
	header4 = 20 + 32 // IPv4, and TCP with timestamps
	header6 = 40 + 32
	syn     = header4 + 8
	packet  = 1400 // the payload of a full packet

	smallSegment = 536               // the maximum segment size that every path carries (RFC 9293, section 3.7.1)
	smallPacket  = smallSegment - 12 // its payload beside timestamps
)

// syns returns how many SYNs Linux sends within d. Since version 6.5 it repeats one after 1, 2, 3, 4, 5, 7, 11, …
// seconds, and its timers fire a little late. Other systems send fewer.
func syns(d time.Duration) int {
	const linear = 4
	seconds := int(d / (1020 * time.Millisecond))
	return min(seconds, linear) + bits.Len(uint(max(seconds-linear, 0)+1))
}

// openingCost estimates the traffic of a connect call that ended with err after the time took.
func openingCost(took time.Duration, err error) (sent, received int) {
	sent = syn * syns(took)
	switch op, _ := errors.AsType[*net.OpError](err); {
	case err == nil:
		return sent + header4, syn
	case errors.As(err, new(*net.DNSError)):
		return 0, 0
	case errors.Is(err, context.Canceled), op != nil && op.Timeout():
		return sent, 0
	}
	return sent, header4
}

// counts are the system's counters for a socket. Those of packets wrap around.
type counts struct {
	out, in       uint32 // packets, including repeated ones and those without data
	repeats       uint32 // the packets that were sent again
	repeatedBytes uint64 // their payload
}

// metered reports a socket's traffic. Unless the system counts its packets, it assumes that they are full, and
// that every second one is acknowledged by one without data.
type metered struct {
	net.Conn
	count   func(sent, received int)
	header  int
	packet  int  // the payload of a full packet
	exact   bool // the system counts the packets
	closed  sync.Once
	partial int // bytes read of a packet whose rest may still wait; only Read uses it

	mu       sync.Mutex
	asked    time.Time     // when the system was last asked
	last     counts        // its answer
	repeated atomic.Uint64 // the bytes of repeated packets so far, with headers
}

func newMetered(sock net.Conn, count func(sent, received int), packet int) *metered {
	opening := systemCounts(sock)
	return &metered{Conn: sock, count: count, header: headerSize(sock), packet: packet, exact: opening.in > 0, last: opening}
}

// packetSize returns the payload of a socket's full packets.
func packetSize(sock net.Conn) int {
	if m, ok := sock.(*metered); ok {
		return m.packet
	}
	return packet
}

// headerSize returns the bytes of IP and TCP headers in each packet of a socket.
func headerSize(sock net.Conn) int {
	if a, ok := sock.RemoteAddr().(*net.TCPAddr); ok && a.IP.To4() == nil {
		return header6
	}
	return header4
}

// cost returns the traffic of n bytes in their own direction, and in the other, without what report adds.
func (m *metered) cost(n int) (along, back int) {
	if m.exact {
		return n, 0
	}
	packets := (n + m.packet - 1) / m.packet
	return n + packets*m.header, packets * m.header / 2
}

// askEvery is the least time between two questions for the system's counts, because each is a system call.
const askEvery = 20 * time.Millisecond

// report counts bytes. If the system was last asked at least pause ago, it adds the headers and repetitions since then.
func (m *metered) report(sent, received int, pause time.Duration) {
	m.mu.Lock()
	if m.exact && time.Since(m.asked) >= pause {
		m.asked = time.Now()
		if now := systemCounts(m.Conn); now != (counts{}) { // zero: the socket is closed
			repeated := max(now.repeatedBytes, m.last.repeatedBytes) - m.last.repeatedBytes
			sent += int(now.out-m.last.out)*m.header + int(repeated)
			received += int(now.in-m.last.in) * m.header
			m.repeated.Add(repeated + uint64(now.repeats-m.last.repeats)*uint64(m.header))
			m.last = now
		}
	}
	m.mu.Unlock()
	m.count(sent, received)
}

func (m *metered) Read(p []byte) (int, error) {
	n, err := m.Conn.Read(p)
	whole := m.partial + n
	m.partial = 0
	if n == len(p) { // a full buffer ends no packet
		m.partial = whole % m.packet
	}
	received, sent := m.cost(whole - m.partial)
	m.report(sent, received-(whole-m.partial)+n, askEvery)
	return n, err
}

func (m *metered) Write(p []byte) (int, error) {
	n, err := m.Conn.Write(p)
	sent, received := m.cost(n)
	m.report(sent, received, askEvery)
	return n, err
}

func (m *metered) Close() error {
	m.closed.Do(func() { m.report(2*m.header, m.header, 0) })
	return m.Conn.Close()
}
