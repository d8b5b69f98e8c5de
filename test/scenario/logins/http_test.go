package logins

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/test/scenario"
)

const httpPort = "websocket { host: 0.0.0.0, port: 8080, no_tls: true, http: true }\nmax_payload: 4096\n"

// webShop is a shop whose tills speak HTTP.
type webShop struct {
	*chain
	edge   *scenario.Machine
	prices nats.KeyValue // at the hub
}

func runWebShop(t *testing.T, settings string, script func(*webShop)) {
	run(t, func(c *chain) {
		js, err := c.Connect(c.hub).JetStream()
		c.Must("use JetStream", err)
		s := &webShop{chain: c}
		s.prices, err = js.CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES"})
		c.Must("create the bucket", err)
		const web = `{ user: till, passwords: [jan], permissions { publish: ["pos.>", "loose.>", "$JS.API.DIRECT.GET.KV_PRICES.>"], subscribe: "_INBOX.>" } }
			{ user: deaf, passwords: [jan], permissions { publish: "pos.>", subscribe: "news" } }
			{ user: admin, passwords: [jan], permissions { publish: ">", subscribe: ">" } }`
		c.apply(fmt.Sprintf(`{ edges: ["*"], %s, imports: [{ bucket: PRICES }], clients { users: [%s] } }`, sales, web))
		s.edge = c.open("leeds", consent+httpPort+settings)
		script(s)
	})
}

// head returns the head of a request. An empty user gives no login.
func head(method, path, user string, headers ...string) string {
	if user != "" {
		req := http.Request{Header: http.Header{}}
		req.SetBasicAuth(user, password("jan", "leeds", user))
		headers = append(headers, "Authorization: "+req.Header.Get("Authorization"))
	}
	lines := append([]string{method + " " + path + " HTTP/1.1", "Host: leeds"}, headers...)
	return strings.Join(lines, "\r\n") + "\r\n\r\n"
}

func posting(path, user, id, body string) string {
	return head("POST", path, user, "Nats-Msg-Id: "+id, fmt.Sprint("Content-Length: ", len(body))) + body
}

func compress(text string) string {
	var out strings.Builder
	w := gzip.NewWriter(&out)
	_, _ = io.WriteString(w, text) // a Builder does not fail
	_ = w.Close()
	return out.String()
}

// webConn is a connection on which a request has begun.
type webConn struct {
	*scenario.Socket
	in *bufio.Reader
}

func (s *webShop) begin(request string) webConn {
	socket, err := s.edge.Dial(8080)
	s.Must("dial", err)
	_, _ = io.WriteString(socket, request) // it does not fail
	return webConn{socket, bufio.NewReader(socket)}
}

// expect checks the next response, and closes the connection unless that is an interim one.
func (s *webShop) expect(c webConn, status int, text string) {
	s.T.Helper()
	response, err := http.ReadResponse(c.in, nil)
	s.Must("read the response", err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	s.Must("read its body", err)
	if response.StatusCode != status || !strings.Contains(string(body), text) {
		s.T.Errorf("got %d %q, want %d with %q", response.StatusCode, body, status, text)
	}
	if status != http.StatusContinue {
		_ = c.Close()
	}
}

// wantSales checks the payloads in the hub's stream.
func (s *webShop) wantSales(want ...string) {
	s.T.Helper()
	time.Sleep(settle)
	js, err := s.Connect(s.hub).JetStream()
	s.Must("use JetStream", err)
	var got []string
	for seq := uint64(1); seq < 100; seq++ {
		if m, err := js.GetMsg("SALES", seq); err == nil {
			got = append(got, string(m.Data))
		}
	}
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
		s.T.Errorf("the hub has the sales %q, want %q", got, want)
	}
}

func TestHTTPRequests(t *testing.T) {
	runWebShop(t, "", func(s *webShop) {
		for _, key := range []string{"tea", "drinks/cola", "gone"} {
			_, err := s.prices.PutString(key, "price of "+key)
			s.Must("put "+key, err)
		}
		s.Must("delete a key", s.prices.Delete("gone"))
		time.Sleep(settle)
		const chunked = "Transfer-Encoding: chunked"
		large := strings.Repeat("x", 4097)
		sending := func(id, header, body string) string {
			return head("POST", "/pub/pos.sale", "till", "Nats-Msg-Id: "+id, header, fmt.Sprint("Content-Length: ", len(body))) + body
		}
		const gzipped, latin = "Content-Encoding: gzip", "Content-Type: text/plain; charset=ISO-8859-1"
		for _, c := range []struct {
			request string
			status  int
			text    string
		}{
			{posting("/pub/pos.sale", "till", "1", "one"), 200, `"seq":1}`},
			{posting("/pub/pos.sale", "till", "1", "one"), 200, `"duplicate":true`},
			{posting("/pub/pos.sale?x=y", "till", "2", "two\r\nPUB x 0\r\n"), 200, `"seq":2}`},
			{head("POST", "/pub/pos.sale", "till", "Nats-Msg-Id: 3", chunked) + "2\r\nth\r\n3\r\nree\r\n0\r\n\r\n", 200, `"seq":3}`},
			{sending("gzip", gzipped, compress("four")), 200, `"seq":4}`},
			{sending("ascii", latin, "five"), 200, `"seq":5}`},
			{sending("utf", "Content-Type: application/json;charset=UTF-8", "é") + "\r\n", 200, `"seq":6}`},
			{posting("/pub/pos.sale", "till", "1", "other"), 409, "with a new ID"},
			{sending("4", gzipped, "plain"), 400, "malformed"},
			{sending("4", gzipped, compress("cut")[:20]), 400, "malformed"},
			{sending("4", gzipped, compress("")), 400, "empty"},
			{sending("4", gzipped, compress(strings.Repeat(large, 100))), 413, "max_payload"},
			{sending("4", "Content-Encoding: br", "x"), 415, "gzip"},
			{sending("4", latin, "caf\xe9"), 415, "UTF-8"},
			{sending("4", "Content-Type: text/plain; charset=utf-16le", "a\x00"), 415, "UTF-8"},
			{sending("4", "Nats-Expected-Stream: SALES", "x"), 400, "Nats-Expected-Stream"},
			{posting("/pub/pos.sale", "till", "4", ""), 400, "empty"},
			{posting("/pub/pos.sale", "till", "4", `{"item":"café"`) + "}", 400, "longer than its Content-Length"},
			{head("POST", "/pub/pos.sale", "till", "Nats-Msg-Id: 4") + "x", 411, "Content-Length"},
			{head("GET", "/kv/PRICES/tea", "till", slices.Repeat([]string{"A: b"}, 500)...), 431, "500 lines"},
			{head("GET", "/kv/PRICES/tea", "till", "Cookie: "+strings.Repeat("a=b;", 500)), 431, "500 lines"},
			{head("GET", "/kv/PRICES/tea", "till", "Origin: https://other.example"), 403, "allowed_origins"},

			{head("GET", "/kv/PRICES/tea", "till"), 200, "price of tea"},
			{head("GET", "/kv/PRICES/drinks/cola", "till"), 200, "price of drinks/cola"},

			{head("GET", "/kv/PRICES/coffee", "till"), 404, "no such key"},
			{head("GET", "/kv/PRICES/gone", "till"), 404, "no such key"},
			{head("GET", "/kv/PRIZES/tea", "admin"), 503, `no bucket "PRIZES"`},
			{head("GET", "/kv/PRIZES/tea", "till"), 403, "DIRECT.GET.KV_PRIZES"},
			{head("GET", "/kv/PRICES/%3E", "admin"), 400, "one key"},
			{head("GET", "/kv/PRICES", "admin"), 400, "one key"},
			{head("GET", "/kv/PRICES.x/tea", "admin"), 400, "one key"},
			{head("GET", "/kv/PRICES/tea", ""), 401, "login"},
			{head("PUT", "/kv/PRICES/tea", "admin"), 405, "only GET"},
			{head("GET", "/pub/pos.sale", "till"), 405, "only POST"},
			{head("GET", "/", "till"), 404, "use POST /pub/SUBJECT"},

			{posting("/pub/pos.sale", "", "4", "x"), 401, "login"},
			{posting("/pub/pos.sale", "nobody", "4", "x"), 401, "login"},
			{posting("/pub/pos.sale", "deaf", "4", "x"), 403, "_INBOX.>"},
			{posting("/pub/cmd.open", "till", "4", "x"), 403, `"cmd.open"`},
			{posting("/pub/loose.sale", "till", "4", "x"), 503, `no stream stores the subject "loose.sale"`},
			{posting("/pub/pos.sale", "till", "", "x"), 400, "Nats-Msg-Id"},
			{posting("/pub/pos.*", "till", "4", "x"), 400, "wildcards"},
			{posting("/pub/pos.a%20b", "till", "4", "x"), 400, "spaces"},
			{posting("/pub/pos.a%0D%0APUB", "till", "4", "x"), 400, "spaces"},
			{posting("/pub/pos.sale/", "till", "4", "x"), 400, "slashes"},
			{posting("/pub/", "till", "4", "x"), 400, "a subject"},
			{posting("/pub/$KV.PRICES.tea", "admin", "4", "x"), 400, "reserved"},
			{posting("/pub/$JS.API.STREAM.PURGE.EXPORT_SALES", "admin", "4", ""), 400, "reserved"},
			{posting("/pub/pos."+strings.Repeat("a", 5000), "till", "4", "x"), 414, "max_control_line"},
			{head("POST", "/pub/pos.sale", "till", "Nats-Msg-Id: 4", "Content-Length: 9000000000"), 413, "max_payload"},
			{posting("/pub/pos.sale", "till", "4", large[1:]), 413, "max_payload"},
			{head("POST", "/pub/pos.sale", "till", "Nats-Msg-Id: 4", chunked) + "ffff\r\n" + large, 413, "max_payload"},
			{head("POST", "/pub/pos.sale", "till", "Nats-Msg-Id: 4", chunked) + "zz\r\n", 400, "malformed"},
			{head("POST", "/pub/pos.sale", "till", "Cookie: "+strings.Repeat(large, 20)), 431, ""},
		} {
			began := time.Now()
			s.expect(s.begin(c.request), c.status, c.text)
			if took := time.Since(began); took > time.Second {
				s.T.Errorf("%.40q has taken %v", c.request, took)
			}
		}
		s.wantSales("one", "two\r\nPUB x 0\r\n", "three", "four", "five", "é")
	})
}

// A till that gets 409 still has its sale, so the ledger counts a refusal and no loss.
func TestHTTPConflictIsNoLoss(t *testing.T) {
	runWebShop(t, "", func(s *webShop) {
		s.expect(s.begin(posting("/pub/pos.sale", "till", "1", "one")), 200, `"seq":1}`)
		s.expect(s.begin(posting("/pub/pos.sale", "till", "1", "two")), 409, "unless this is a retry")
		s.expect(s.begin(posting("/pub/pos.sale", "till", "2", "two")), 200, `"seq":2}`)
		time.Sleep(10 * time.Minute)
		report, err := s.hub.Edges()
		s.Must("list the edges", err)
		leeds := report.Edges[0]
		if l := leeds.Exports[0].Counts(); l.Stored != 2 || l.Refused.Msgs != 1 || l.Repeated+l.Reused.Msgs > 0 {
			s.T.Errorf("the ledger is %+v", l)
		}
		if failing := leeds.Conditions.Failing(); len(failing) != 1 || failing[0].Code != health.ExportRefused {
			s.T.Errorf("the check says %v", failing)
		}
	})
}

// Only a stream's reply counts, and only what is on disk is acknowledged.
func TestHTTPAcknowledgement(t *testing.T) {
	runWebShop(t, "", func(s *webShop) {
		nc, err := s.login(s.edge, "admin", password("jan", "leeds", "admin"))
		s.Must("log in", err)
		defer nc.Close()
		_, err = nc.Subscribe("*.sale", func(m *nats.Msg) { _ = m.Respond([]byte(`{"thanks":true}`)) })
		s.Must("subscribe", err)
		s.Must("flush", nc.Flush())
		s.expect(s.begin(posting("/pub/loose.sale", "till", "1", "lost")), 504, "no stream has acknowledged")

		s.Cut(s.edge, s.hub)
		s.expect(s.begin(posting("/pub/pos.sale", "till", "1", "one")), 200, "EXPORT_SALES")
		s.edge.PowerCut()
		s.edge.Start()
		s.expect(s.begin(posting("/pub/pos.sale", "till", "1", "one")), 200, "duplicate")
	})
}

func TestSlowHTTPClients(t *testing.T) {
	runWebShop(t, "max_connections: 8\n", func(s *webShop) {
		sale := posting("/pub/pos.sale", "till", "slow", "slow")
		var silent []webConn
		for range 12 {
			silent = append(silent, s.begin(sale[:40]))
		}
		stalled := s.begin(sale[:len(sale)-1])
		broken := s.begin(sale[:len(sale)-1])
		polite := s.begin(head("POST", "/pub/pos.sale", "till", "Nats-Msg-Id: 2", "Content-Length: 3", "Expect: 100-continue"))
		s.expect(polite, 100, "")
		s.expect(s.begin(posting("/pub/pos.sale", "till", "1", "one")), 200, "")
		_, _ = io.WriteString(polite, "two")
		s.expect(polite, 200, "")
		_ = broken.Close()
		s.expect(stalled, 408, "handshake_timeout")
		for _, c := range silent {
			if rest, _ := io.ReadAll(c.in); len(rest) > 0 {
				s.T.Errorf("half a head gets %q", rest)
			}
			_ = c.Close()
		}
		s.wantSales("one", "two")
		if n := s.edge.Node().Broker.Sockets(); n != 0 {
			s.T.Errorf("%d sockets remain", n)
		}

		var waiting []webConn
		for range 8 {
			waiting = append(waiting, s.begin(sale[:len(sale)-1]))
		}
		time.Sleep(time.Second)
		s.expect(s.begin(sale), 503, "maximum connections")
		began := time.Now()
		s.edge.Stop()
		if took := time.Since(began); took > 3*time.Second {
			s.T.Errorf("the stop has waited %v for unfinished requests", took)
		}
		for _, c := range waiting {
			s.expect(c, 408, "send it again")
		}
	})
}

func TestHTTPHead(t *testing.T) {
	runWebShop(t, "", func(s *webShop) {
		_, err := s.prices.PutString("tea", "2.50")
		s.Must("put a price", err)
		time.Sleep(settle)
		c := s.begin(head("HEAD", "/kv/PRICES/tea", "till", "Connection: close"))
		defer c.Close()
		got, _ := io.ReadAll(c.in)
		for _, want := range []string{"200 OK", "Content-Length: 4\r\n", "Date: Sat, 01 Jan 2000"} {
			if !strings.Contains(string(got), want) || strings.Contains(string(got), "2.50") {
				s.T.Errorf("got %q, want %q and no body", got, want)
			}
		}
	})
}
