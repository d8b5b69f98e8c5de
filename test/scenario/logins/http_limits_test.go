package logins

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/testkit/effort"
)

// postHead returns the head of a sale whose response ends the connection.
func postHead(user, id string, length int, headers ...string) string {
	own := []string{"Connection: close", "Nats-Msg-Id: " + id, fmt.Sprint("Content-Length: ", length)}
	return head("POST", "/pub/pos.sale", user, append(own, headers...)...)
}

// Some heads have too many lines. The others stay just below the limits, and never end.
func TestManyHeadsWithoutALogin(t *testing.T) {
	const mostWaiting = 1024
	heads := effort.Pick(1200, 5000)
	var lines []string
	for i := range 490 {
		lines = append(lines, fmt.Sprintf("A%d: b", i))
	}
	endless := strings.TrimSuffix(postHead("", "x", 1, lines...), "\r\n")
	excessive := postHead("", "x", 1, slices.Repeat(lines, 10)...)
	heap := effort.WatchHeap(t)
	runWebShop(t, "", func(s *webShop) {
		grown := heap.Growth(func() {
			for range heads / 10 {
				s.expect(s.begin(excessive), http.StatusRequestHeaderFieldsTooLarge, "500 lines")
			}
			for range mostWaiting {
				c := s.begin(endless)
				s.T.Cleanup(func() { _ = c.Close() })
			}
			synctest.Wait()
			began := time.Now()
			for range heads - mostWaiting {
				c := s.begin(endless)
				_, _ = io.Copy(io.Discard, c.in) // it ends with the connection
				_ = c.Close()
			}
			if took := time.Since(began); took > 0 {
				s.T.Errorf("the edge has kept further strangers for %v", took)
			}
		})
		s.T.Logf("the heap has grown by %d MB", grown>>20)
		if effort.Idle() && grown > 256<<20 { // the test's own sockets take 100 MB
			s.T.Error("that is too much")
		}
		time.Sleep(time.Second) // a stranger gives way only after a while
		s.expect(s.begin(postHead("till", "1", 3)+"one"), http.StatusOK, "")
		s.wantSales("one")
	})
}

// Each body lacks its last byte. Those that fit into the shared memory wait for it in vain.
func TestManyUnfinishedBodies(t *testing.T) {
	const (
		size    = 1_000_000
		fitting = (64 << 20) / (size - 16<<10)
	)
	bodies := effort.Pick(100, 1000)
	body := strings.Repeat("x", size)
	heap := effort.WatchHeap(t)
	runWebShop(t, "max_payload: 1MB\n", func(s *webShop) {
		var conns []webConn
		grown := heap.Growth(func() {
			for i := range bodies {
				c := s.begin(postHead("till", fmt.Sprint(i), size))
				_, _ = io.WriteString(c, body[1:]) // it does not fail
				synctest.Wait()
				if i < fitting {
					conns = append(conns, c)
				} else {
					s.expect(c, http.StatusServiceUnavailable, "too many large bodies")
				}
			}
		})
		s.T.Logf("the heap has grown by %d MB", grown>>20)
		if effort.Idle() && grown > 192<<20 {
			s.T.Error("that is too much")
		}
		s.expect(s.begin(postHead("till", "honest", 3)+"one"), http.StatusOK, "")
		for _, c := range conns {
			s.expect(c, http.StatusRequestTimeout, "handshake_timeout")
		}
		s.expect(s.begin(postHead("till", "large", size)+body), http.StatusOK, "")
	})
}
