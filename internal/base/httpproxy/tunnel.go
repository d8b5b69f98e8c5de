package httpproxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Error is a proxy's answer other than a tunnel.
type Error struct {
	// Lasting says that the proxy's rules forbid the tunnel, so asking again soon is useless.
	Lasting bool
	// General says that the refusal holds for every address, as that of a login does. Further requests
	// may lock the account.
	General bool
	// RetryAfter is the pause that the proxy has asked for, or 0.
	RetryAfter time.Duration
	text       string
}

func (e *Error) Error() string { return e.text }

func (p *Proxy) passing(format string, args ...any) *Error {
	return &Error{text: fmt.Sprintf("proxy %s ", p.Addr) + fmt.Sprintf(format, args...)}
}

func (p *Proxy) lasting(format string, args ...any) *Error {
	e := p.passing(format, args...)
	e.Lasting = true
	return e
}

func (p *Proxy) general(format string, args ...any) *Error {
	e := p.lasting(format, args...)
	e.General = true
	return e
}

func (p *Proxy) silent(addr string) *Error {
	return p.passing("got no answer from %s; check that the hub runs and that this TCP port is open", addr)
}

func (p *Proxy) foreign(kind string) *Error {
	return &Error{Lasting: true, text: fmt.Sprintf("%s does not answer like %s proxy; check the proxy's scheme, address and port", p.Addr, kind)}
}

// hangsUp is for a proxy that is restarting, or that does not say why it cannot connect.
func (p *Proxy) hangsUp(addr string) *Error {
	return p.passing("closes the connection to %s without an answer; check that the hub runs, and the proxy's scheme and log", addr)
}

// isHangUp reports whether err says that the socket has ended.
func isHangUp(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || ok && (op.Op == "read" || op.Op == "write")
}

func (p *Proxy) forbids(addr string, why any) *Error {
	remedy := "give the hub `edges { tcp: 443 }`"
	if p.remote {
		remedy = "use wss:// on port 443"
	}
	return p.lasting("forbids connections to %s (%v); ask its operator to permit them, or %s", addr, why, remedy)
}

func (p *Proxy) unreachable(addr string, why any) *Error {
	return p.passing("cannot reach %s (%v); check that the hub runs and listens on this TCP port", addr, why)
}

func (p *Proxy) refusesLogin(why any) *Error {
	if p.login == nil {
		return p.general("needs a login (%v); write it as %s://USER:PASSWORD@%s", why, p.scheme, p.Addr)
	}
	return p.general("refuses the login (%v); correct the user and password", why)
}

// curves omits the hybrid key exchanges, which add 2 kB to each handshake. With that and resumed sessions,
// the requests of an outage fit its allowance.
var curves = []tls.CurveID{tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}

// Open returns a connection to addr, "host:port", through the proxy at the other end of sock. After an
// error the caller must close sock.
func (p *Proxy) Open(ctx context.Context, sock net.Conn, addr string) (net.Conn, error) {
	switch p.scheme {
	case "socks5", "socks5h":
		return sock, p.socks(ctx, sock, addr)
	case "https":
		host, _, _ := net.SplitHostPort(p.Addr) // cannot fail: Parse has built it
		secure := tls.Client(sock, &tls.Config{ServerName: host, RootCAs: p.Roots, ClientSessionCache: p.tickets, CurvePreferences: curves})
		err := secure.HandshakeContext(ctx)
		switch {
		case errors.As(err, new(*tls.CertificateVerificationError)):
			return nil, p.general("has a certificate that this machine does not trust for that name; install its authority, or name that in SSL_CERT_FILE")
		case ctx.Err() != nil:
			return nil, p.passing("does not complete TLS; check its scheme and port")
		case isHangUp(err):
			return nil, p.hangsUp(addr)
		case err != nil:
			return nil, p.foreign("an https://")
		}
		sock = secure
	}
	return sock, p.Tunnel(ctx, sock, addr)
}

// maxAnswer bounds the headers of a proxy's answers to one request, in bytes.
const maxAnswer = 16 << 10

// Tunnel asks the HTTP proxy at the other end of sock to connect it with addr, "host:port". It reads
// nothing beyond the proxy's answer, so either end may speak first in the tunnel.
func (p *Proxy) Tunnel(ctx context.Context, sock net.Conn, addr string) error {
	request := "CONNECT " + addr + " HTTP/1.1\r\nHost: " + addr + "\r\n"
	if p.login != nil {
		password, _ := p.login.Password()
		request += "Proxy-Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(p.login.Username()+":"+password)) + "\r\n"
	}
	stop := context.AfterFunc(ctx, func() { sock.SetDeadline(time.Now()) })
	_, err := io.WriteString(sock, request+"\r\n")
	var a answer
	head := &io.LimitedReader{R: byteReader{sock}, N: maxAnswer}
	for r := bufio.NewReader(head); err == nil && !a.final(); {
		a, err = readAnswer(r)
	}
	switch {
	case !stop():
		return p.silent(addr)
	case err != nil && head.N == maxAnswer:
		return p.hangsUp(addr)
	case err != nil:
		return p.foreign("an HTTP")
	case a.code/100 == 2:
		return nil
	}
	return p.explain(a, addr)
}

// byteReader reads one byte at a time, so that a buffer in front of it never reads ahead.
type byteReader struct{ io.Reader }

func (r byteReader) Read(p []byte) (int, error) { return r.Reader.Read(p[:min(len(p), 1)]) }

// answer is the head of a response.
type answer struct {
	code   int
	header http.Header
}

// final reports whether the answer is more than informational (RFC 9110, section 15.2).
func (a answer) final() bool {
	return a.code >= http.StatusOK || a.code == http.StatusSwitchingProtocols
}

// readAnswer reads the head of a response. [http.ReadResponse] would refuse odd length headers, which a
// client must ignore in a tunnel's answer (RFC 9110, section 9.3.6).
func readAnswer(r *bufio.Reader) (answer, error) {
	line, err := r.ReadString('\n')
	if err != nil {
		return answer{}, err
	}
	a := answer{header: http.Header{}}
	if words := strings.Fields(line); len(words) > 1 && strings.HasPrefix(words[0], "HTTP/1.") {
		a.code, _ = strconv.Atoi(words[1]) // an error leaves a code that is refused below
	}
	if a.code < 100 || a.code > 999 {
		return answer{}, errors.New("no status line")
	}
	for {
		if line, err = r.ReadString('\n'); err != nil || strings.TrimRight(line, "\r\n") == "" {
			return a, err
		}
		name, value, _ := strings.Cut(line, ":")
		a.header.Add(name, strings.TrimSpace(value))
	}
}

// explain names the cause and remedy of a proxy's refusal. It quotes no text of the proxy.
func (p *Proxy) explain(a answer, addr string) *Error {
	switch code := a.code; code {
	case http.StatusProxyAuthRequired, http.StatusUnauthorized:
		if schemes := strings.ToLower(strings.Join(a.header.Values("Proxy-Authenticate"), " ")); schemes != "" && !strings.Contains(schemes, "basic") {
			return p.general("takes no Basic login (%d); ask its operator to permit one", code)
		}
		return p.refusesLogin(code)
	case http.StatusForbidden, http.StatusUnavailableForLegalReasons:
		return p.forbids(addr, code)
	case http.StatusTooManyRequests:
		e := p.general("limits the number of requests (%d); the edge asks again later", code)
		seconds, _ := strconv.ParseUint(a.header.Get("Retry-After"), 10, 16) // a date gives 0
		e.RetryAfter = time.Duration(seconds) * time.Second
		if at, err := http.ParseTime(a.header.Get("Retry-After")); err == nil {
			now, err := http.ParseTime(a.header.Get("Date")) // this machine's clock may be wrong
			if err != nil {
				now = time.Now()
			}
			e.RetryAfter = max(at.Sub(now), 0)
		}
		return e
	case http.StatusRequestTimeout:
		return p.passing("did not get the request in time (%d); check the line to it", code)
	case http.StatusNotFound:
		return p.lasting("does not find %s, or is no proxy (%d); check both addresses", addr, code)
	case http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return p.lasting("opens no tunnels (%d); check its address, or ask its operator to permit CONNECT", code)
	case http.StatusNetworkAuthenticationRequired:
		return p.lasting("wants a login in a browser (%d); ask its operator to exempt this machine", code)
	case http.StatusInternalServerError:
		return p.passing("has failed to connect to %s (%d); check that the hub runs, and the proxy's log", addr, code)
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return p.unreachable(addr, code)
	}
	switch a.code / 100 {
	case 3:
		return p.lasting("redirects to a web page (%d), such as a login or a notice; ask its operator to exempt this machine", a.code)
	case 5:
		return p.passing("has failed (%d); see its log", a.code)
	}
	return p.lasting("does not accept the request for %s (%d); see its log", addr, a.code)
}
