package httpapi

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestLargeBodiesShareABudget(t *testing.T) {
	t.Run("with a length", func(t *testing.T) { testBudget(t, func(size int) int64 { return int64(size) }) })
	t.Run("in chunks", func(t *testing.T) { testBudget(t, func(int) int64 { return -1 }) })
}

func testBudget(t *testing.T, declared func(size int) int64) {
	const limit = 100 << 10
	var budget Budget
	var meters []*meter
	for _, c := range []struct {
		size int
		want error
	}{
		{freeBytes + limit, nil},
		{freeBytes + 1, errBusy},
		{freeBytes, nil},
	} {
		m := &meter{budget: &budget, limit: limit}
		meters = append(meters, m)
		if _, err := m.readAll(strings.NewReader(strings.Repeat("x", c.size)), declared(c.size), 1<<20); !errors.Is(err, c.want) {
			t.Errorf("%d bytes: got %v, want %v", c.size, err, c.want)
		}
	}
	for _, m := range meters {
		m.release()
	}
	if used := budget.used.Load(); used != 0 {
		t.Errorf("%d bytes stay in use", used)
	}
}

// A body that is longer than its length is refused, also if its reads bypass the connection's buffer.
func TestSurplusShowsAfterABodyOfAnySize(t *testing.T) {
	for _, size := range []int{1, 300, 4096, 20_000, 1 << 20} {
		for surplus, refused := range map[string]bool{"": false, "\r\n": false, "POST /pub/b": false, `"}`: true} {
			sent := fmt.Sprintf("POST /pub/a HTTP/1.1\r\nHost: edge\r\nContent-Length: %d\r\n\r\n%s%s", size, strings.Repeat("x", size), surplus)
			o := &Options{Input: bufio.NewReader(strings.NewReader(sent)), MaxPayload: 1 << 20}
			req, err := http.ReadRequest(o.Input)
			if err != nil {
				t.Fatal(err)
			}
			conn, _ := net.Pipe() // only for its deadlines
			body, refusal := readBody(conn, req, &meter{budget: &Budget{}, limit: budgetBytes}, o)
			if (refusal != nil) != refused || !refused && len(body) != size {
				t.Errorf("%d bytes and %q: got %d bytes, and %v", size, surplus, len(body), refusal)
			}
		}
	}
}
