package logins

import (
	"io"
	"net/http"
	"testing"
	"time"

	"petiole/internal/nats/broker"
)

// next sends a further request, and returns the status of its response.
func (s *webShop) next(c webConn, request string) int {
	s.T.Helper()
	_, _ = io.WriteString(c, request) // the read fails if this does
	response, err := http.ReadResponse(c.in, nil)
	s.Must("read the response", err)
	defer response.Body.Close()
	_, err = io.ReadAll(response.Body)
	s.Must("read its body", err)
	return response.StatusCode
}

func TestKeptConnection(t *testing.T) {
	runWebShop(t, "", func(s *webShop) {
		keep := func(id string) webConn {
			c := s.begin("")
			if status := s.next(c, posting("/pub/pos.sale", "till", id, id)); status != http.StatusOK {
				s.T.Fatalf("the first request gets %d", status)
			}
			return c
		}
		endsAfter := func(c webConn, want time.Duration) {
			s.T.Helper()
			defer c.Close()
			began := time.Now()
			rest, _ := io.ReadAll(c.in)
			if took := time.Since(began).Round(time.Second); len(rest) > 0 || took != want {
				s.T.Errorf("the connection ends with %q after %v, want nothing after %v", rest, took, want)
			}
		}
		const upgrade = "GET / HTTP/1.1\r\nHost: leeds\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
			"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n"
		for _, second := range []struct {
			id, request string
			want        int
		}{
			{"a", posting("/pub/pos.sale", "till", "b", "b"), http.StatusOK},
			{"c", posting("/pub/pos.sale", "", "x", "without a login"), http.StatusUnauthorized},
			{"d", posting("/pub/pos.sale", "deaf", "x", "with another user's rights"), http.StatusForbidden},
			{"e", upgrade, http.StatusSwitchingProtocols}, // from a proxy with a pool of connections
		} {
			c := keep(second.id)
			if got := s.next(c, second.request); got != second.want {
				s.T.Errorf("%q gets %d, want %d", second.request, got, second.want)
			}
			_ = c.Close()
		}

		endsAfter(keep("f"), broker.DefaultHandshakeTimeout)
		c := keep("g")
		s.Must("reload", s.edge.Reload())
		endsAfter(c, 0)
		s.wantSales("a", "b", "c", "d", "e", "f", "g")
	})
}
