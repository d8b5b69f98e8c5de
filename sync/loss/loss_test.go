package loss

import (
	"testing"
	"time"

	"petiole/sync/transport"
)

// steady describes a sender that is the same at each look, unless change says otherwise.
type steady struct {
	rate, window int // bytes a second; bytes
	lost         int // packets in all looks
	rtt, minRTT  time.Duration
	change       func(i int, l *look)
}

func (s steady) looks() (seen []look) {
	for i := range looks + 1 {
		delivered := s.rate * i / int(time.Second/lookEvery)
		l := look{backlogged: true, path: transport.Path{
			Sent: uint32(delivered/1200) - 5, Lost: uint32(s.lost*i/looks) - 1, // both wrap around
			Delivered: int64(delivered), Window: s.window, RTT: s.rtt, MinRTT: s.minRTT,
		}}
		if s.change != nil {
			s.change(i, &l)
		}
		seen = append(seen, l)
	}
	return seen
}

func TestJudge(t *testing.T) {
	const ms = time.Millisecond
	lte := func(change func(int, *look)) steady { return steady{400_000, 26_000, 5, 65 * ms, 52 * ms, change} }
	for _, c := range []struct {
		name    string
		sender  steady
		limited bool
	}{
		{"random loss", lte(nil), true},
		{"one loss by satellite", steady{40_000, 25_000, 1, 640 * ms, 595 * ms, nil}, true},
		{"a firewall's throttle, with waits for timers", steady{32_000, 2400, 30, ms, ms, nil}, true},
		{"a queue at three looks", lte(func(i int, l *look) { l.path.RTT += time.Duration(max(i-9, 0)) * 20 * ms }), true},
		{"a queue at four looks", lte(func(i int, l *look) { l.path.RTT += time.Duration(max(i-8, 0)) * 20 * ms }), false},
		{"a full line", steady{600_000, 66_000, 2, 110 * ms, 30 * ms, nil}, false},
		{"a full line, whose queue follows the window", steady{600_000, 0, 2, 0, 30 * ms, func(i int, l *look) {
			l.path.Window = 42_000 + i%6*5000
			l.path.RTT = time.Duration(l.path.Window) * time.Second / 600_000
		}}, false},
		{"a deep queue that has just overflowed", steady{250_000, 132_000, 2, 530 * ms, 30 * ms, func(i int, l *look) {
			l.path.Window -= i / (looks - 2) * 40_000
		}}, false},
		{"random loss on a path that has become longer", lte(func(i int, l *look) {
			l.path.Window, l.path.RTT, l.path.MinRTT = 18_000+i%6*3000, time.Duration(60+i%3*5)*ms, 10*ms
		}), true},
		{"no loss", steady{400_000, 26_000, 0, 65 * ms, 52 * ms, nil}, false},
		{"a loss that was only late", lte(func(i int, l *look) { l.path.Lost = uint32(100 - i/looks) }), false},
		{"a slow reader", steady{100_000, 26_000, 1, 65 * ms, 52 * ms, nil}, false},
		{"a stream that QUIC keeps up with", lte(func(i int, l *look) { l.backlogged = i%2 == 0 }), false},
		{"a backlog that has just ended", lte(func(i int, l *look) { l.backlogged = i < looks }), false},
		{"a cut line", steady{0, 2400, 10, 65 * ms, 52 * ms, nil}, false},
		{"a busy peer on the same network", steady{50_000_000, 60_000, 100, ms, ms, nil}, false},
	} {
		limit, limited := judge(c.sender.looks())
		if limited != c.limited || limit.Rate != int64(c.sender.rate) {
			t.Errorf("%s: limited is %v, at %d bytes a second", c.name, limited, limit.Rate)
		}
	}
}
