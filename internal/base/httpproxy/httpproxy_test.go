package httpproxy

import (
	"bufio"
	"context"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for text, addr := range map[string]string{
		"http://proxy:3128": "proxy:3128", "proxy:3128": "proxy:3128", "http://u:hidden@proxy/": "proxy:80", "http://[2001:db8::1]:8": "[2001:db8::1]:8",
		"socks5://u:hidden@proxy": "proxy:1080", "https://proxy": "proxy:443", "socks4://u:hidden@proxy": "", "http://u:hid#den@proxy": "", "http://u:hidden@proxy:0": "", "http://u:hidden@proxy/path": "", "http://": "",
	} {
		switch p, err := Parse(text); {
		case err != nil && (addr != "" || strings.Contains(err.Error(), "hid")):
			t.Errorf("%s: %v", text, err)
		case err == nil && p.Addr != addr:
			t.Errorf("%s is %s, want %q", text, p.Addr, addr)
		}
	}
}

func TestChoose(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://ambient:1")
	t.Setenv("NO_PROXY", "lan, .Corp.example,198.18.0.0/16,ported:99,2001:db8::1")
	for configured, addr := range map[string]string{"": "ambient:1", "own:2": "own:2"} {
		p, err := Choose(configured)
		if err != nil || p.Addr != addr {
			t.Fatalf("%q: %v, %v", configured, p, err)
		}
		for host, served := range map[string]bool{
			"hub.example": true, "plan": true, "ported": true, "198.19.0.1": true,
			"lan": false, "hub.lan": false, "HUB.corp.example.": false, "198.18.3.4": false, "2001:db8::1": false,
			"localhost": false, "127.0.0.2": false, "::1": false,
		} {
			if p.Serves(host, "7423") != served {
				t.Errorf("%s serves %s: want %v", addr, host, served)
			}
		}
		if p.Serves("ported", "99") {
			t.Error("an entry with a port is ignored")
		}
	}
	for _, none := range []string{"none", "None"} {
		if p, err := Choose(none); p != nil || err != nil {
			t.Errorf("%q: %v, %v", none, p, err)
		}
	}
}

func TestTunnel(t *testing.T) {
	for _, c := range []struct {
		proxy, answer, want string
		lasting             bool
	}{
		{"u:p%40@proxy:1", "HTTP/1.0 200 Connection established", "", false},
		{"u:p%40@proxy:1", "HTTP/1.1 407 No\r\nProxy-Authenticate: Basic realm=x", "refuses the login (407)", true},
		{"u:p%40@proxy:1", "HTTP/1.1 407 No\r\nProxy-Authenticate: NTLM", "takes no Basic login", true},
		{"proxy:1", "HTTP/1.1 407 No", "needs a login", true},
		{"proxy:1", "HTTP/1.1 403 No", "forbids connections to hub:7423", true},
		{"proxy:1", "HTTP/1.1 503 No", "cannot reach hub:7423", false},
		{"proxy:1", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\nLink: x\r\n\r\nHTTP/1.1 200 OK", "", false},
		{"proxy:1", "HTTP/1.1 200 OK\r\nTransfer-Encoding: identity\r\nContent-Length: -1", "", false},
		{"proxy:1", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 403 No", "forbids", true},
		{"proxy:1", strings.Repeat("HTTP/1.1 100 Continue\r\n\r\n", 1000), "does not answer like an HTTP proxy", true},
		{"proxy:1", "HTTP/1.1 302 Found", "redirects to a web page", true},
		{"proxy:1", "HTTP/1.1 400 No", "does not accept the request", true},
		{"proxy:1", "HTTP/1.1 405 No", "opens no tunnels", true},
		{"proxy:1", "HTTP/1.1 408 No", "in time", false},
		{"proxy:1", "HTTP/1.1 429 No", "limits the number of requests", true},
		{"proxy:1", "SSH-2.0", "does not answer like an HTTP proxy", true},
		{"proxy:1", "HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", maxAnswer), "does not answer like an HTTP proxy", true},
	} {
		p, _ := Parse(c.proxy)
		near, far := net.Pipe()
		requests := make(chan *http.Request, 1)
		go func() {
			r, _ := http.ReadRequest(bufio.NewReader(far))
			requests <- r
			io.WriteString(far, c.answer+"\r\n\r\n")
		}()
		err := p.Tunnel(t.Context(), near, "hub:7423")
		near.Close()
		if e, refused := errors.AsType[*Error](err); refused != (c.want != "") || refused && (e.Lasting != c.lasting || !strings.Contains(e.Error(), c.want)) {
			t.Errorf("%.40q: %v", c.answer, err)
		}
		if r := <-requests; r.Method != http.MethodConnect || r.Host != "hub:7423" || (r.Header.Get("Proxy-Authorization") == "Basic dTpwQA==") != (p.login != nil) {
			t.Errorf("request %+v", r)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	p, _ := Parse("proxy")
	for _, value := range []string{"300", "Sun, 06 Nov 1994 08:54:37 GMT"} {
		a := answer{http.StatusTooManyRequests, http.Header{"Retry-After": {value}, "Date": {"Sun, 06 Nov 1994 08:49:37 GMT"}}}
		if got := p.explain(a, "hub:7423").RetryAfter; got != 5*time.Minute {
			t.Errorf("%s: %v", value, got)
		}
	}
}

func TestAllProxyIsNamed(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "")
	t.Setenv("https_proxy", "")
	t.Setenv("ALL_PROXY", "socks5://proxy")
	if p, err := Choose(""); p != nil || err == nil || !strings.Contains(err.Error(), "ALL_PROXY") {
		t.Errorf("%v, %v", p, err)
	}
}

// A proxy that restarts is no foreign server, so the edge may ask it again at once.
func TestHangUp(t *testing.T) {
	for _, scheme := range []string{"http", "https", "socks5"} {
		p, _ := Parse(scheme + "://proxy")
		near, far := net.Pipe()
		go func() {
			far.Read(make([]byte, maxAnswer))
			far.Close()
		}()
		_, err := p.Open(t.Context(), near, "hub:7423")
		if e, ok := errors.AsType[*Error](err); !ok || e.Lasting || !strings.Contains(e.Error(), "closes the connection") {
			t.Errorf("%s: %v", scheme, err)
		}
	}
}

func TestSOCKS(t *testing.T) {
	const login, connect = "\x01\x01u\x01p", "\x05\x01\x00\x03\x03hub\x1c\xff"
	reply := func(code string) string { return "\x05" + code + "\x00\x01\x00\x00\x00\x00\x00\x00" }
	for _, c := range []struct {
		proxy, want      string
		lasting, general bool
		dialogue         []string // what the proxy reads and writes, in turns
	}{
		{"u:p@", "", false, false, []string{"\x05\x02\x00\x02", "\x05\x02", login, "\x01\x00", connect, reply("\x00")}},
		{"u:p@", "refuses the login", true, true, []string{"\x05\x02\x00\x02", "\x05\x02", login, "\x01\x01"}},
		{"", "needs a login", true, true, []string{"\x05\x01\x00", "\x05\xff"}},
		{"", "forbids connections to hub:7423", true, false, []string{"\x05\x01\x00", "\x05\x00", connect, reply("\x02")}},
		{"", "cannot reach hub:7423 (connection refused)", false, false, []string{"\x05\x01\x00", "\x05\x00", connect, reply("\x05")}},
		{"", "closes the connection", false, false, []string{"\x05\x01\x00", "\x05\x00", connect, ""}},
		{"", "does not answer like a SOCKS5 proxy", true, false, []string{"\x05\x01\x00", "HT"}},
	} {
		p, _ := Parse("socks5://" + c.proxy + "proxy")
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			for i := 0; i < len(c.dialogue); i += 2 {
				got := make([]byte, len(c.dialogue[i]))
				if _, err := io.ReadFull(far, got); err != nil || string(got) != c.dialogue[i] {
					return
				}
				io.WriteString(far, c.dialogue[i+1])
			}
		}()
		_, err := p.Open(t.Context(), near, "hub:7423")
		near.Close()
		if e, refused := errors.AsType[*Error](err); refused != (c.want != "") || refused && (e.Lasting != c.lasting || e.General != c.general || !strings.Contains(e.Error(), c.want)) {
			t.Errorf("%q: %v", c.want, err)
		}
	}
}

// A proxy that ignores the greeting has not tried to reach the hub.
func TestSOCKSToAnHTTPProxy(t *testing.T) {
	p, _ := Parse("socks5://proxy")
	near, far := net.Pipe()
	defer near.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		io.ReadFull(far, make([]byte, 3))
		cancel()
	}()
	if _, err := p.Open(ctx, near, "hub:7423"); err == nil || !strings.Contains(err.Error(), "check its scheme") {
		t.Error(err)
	}
}

func TestHTTPS(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if sock, _, err := http.NewResponseController(w).Hijack(); err == nil {
			io.WriteString(sock, "HTTP/1.1 200 OK\r\n\r\n"+r.Host)
			sock.Close()
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	p, _ := Parse(server.URL)
	p.Roots = x509.NewCertPool()
	for _, want := range []string{"does not trust", "hub:7423"} {
		sock, err := net.Dial("tcp", p.Addr)
		if err != nil {
			t.Fatal(err)
		}
		var got []byte
		if tunnel, err := p.Open(t.Context(), sock, "hub:7423"); err != nil {
			got = []byte(err.Error())
		} else {
			got, _ = io.ReadAll(tunnel)
		}
		sock.Close()
		if !strings.Contains(string(got), want) {
			t.Errorf("%q, want %q", got, want)
		}
		p.Roots.AddCert(server.Certificate())
	}
}
