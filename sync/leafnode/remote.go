package leafnode

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/retry"
	"petiole/internal/base/subject"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// This file joins other servers as their leaf node.

const (
	// connectTimeout is how long the acceptor may take to answer the solicitor's INFO and CONNECT.
	connectTimeout = 10 * time.Second
	// maxDiscovered bounds the addresses that are taken from the peer.
	maxDiscovered = 256
	// Pauses after errors that another attempt is unlikely to fix.
	pauseAfterConflict = 30 * time.Second
	pauseAfterVersion  = 5 * time.Second
	// repeatEvery is how often the same failure is logged again.
	repeatEvery = 10 * time.Minute
)

var (
	errNoInfo   = errors.New("the peer sent no INFO within first_info_timeout; if it has `handshake_first`, set that here too")
	errNoAnswer = errors.New("the peer did not answer CONNECT")
)

func isWebSocket(u *url.URL) bool { return u.Scheme == "ws" || u.Scheme == "wss" }

func (r *Remote) check() error {
	if len(r.URLs) == 0 {
		return errors.New("it has no URL")
	}
	if r.Dial == nil && slices.ContainsFunc(r.URLs, isWebSocket) {
		return errors.New("it has a WebSocket URL, but no way to dial one")
	}
	for _, subj := range slices.Concat(r.DenyImports, r.DenyExports) {
		if !subject.Valid(subj) {
			return fmt.Errorf("deny %q: %w", subj, subject.ErrInvalid)
		}
	}
	if r.NKeySeed != "" {
		if _, err := nkeys.FromSeed([]byte(r.NKeySeed)); err != nil {
			return fmt.Errorf("nkey: not a seed: %w", err)
		}
	}
	return r.Compression.check()
}

// sameConnection reports whether a connection made for r also serves other.
func (r *Remote) sameConnection(other *Remote) bool {
	essence := func(r *Remote) []any {
		var urls []string
		for _, u := range r.URLs {
			urls = append(urls, u.String())
		}
		return []any{urls, r.Proxy, r.Account, r.Credentials, r.NKeySeed, r.Hub, r.DenyImports, r.DenyExports, r.Isolate, r.RequestIsolation, r.Compression}
	}
	return reflect.DeepEqual(essence(r), essence(other)) && sameTrust(r.TLS, other.TLS)
}

// sameTrust reports whether two TLS clients accept the same servers, and log in under the same names. A
// renewed certificate changes neither. Both may be nil.
func sameTrust(a, b *tls.Config) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.InsecureSkipVerify == b.InsecureSkipVerify && a.ServerName == b.ServerName && a.MinVersion == b.MinVersion &&
		slices.Equal(a.CipherSuites, b.CipherSuites) && a.RootCAs.Equal(b.RootCAs) &&
		slices.EqualFunc(a.Certificates, b.Certificates, func(x, y tls.Certificate) bool {
			return x.Leaf == nil || y.Leaf == nil || bytes.Equal(x.Leaf.RawSubject, y.Leaf.RawSubject)
		})
}

// remote keeps one [Remote] connected.
type remote struct {
	s      *Server
	config atomic.Pointer[Remote]
	stop   context.CancelCauseFunc // nil until it runs; guarded by Server.reloading
	done   chan struct{}

	unmarked keptSamples

	mu         sync.Mutex
	status     RemoteStatus
	discovered []address
}

// address is one place where a remote may be reached.
type address struct {
	url *url.URL
	// name is the name that the certificate must have. A server announces IP addresses, but its
	// certificate usually has only the name of the configured URL.
	name string
}

func (s *Server) newRemote(config *Remote) *remote {
	r := &remote{s: s, done: make(chan struct{})}
	r.config.Store(config)
	r.status = RemoteStatus{Account: cmp.Or(config.Account, broker.GlobalAccount), URL: shown(config.URLs[0]), Since: time.Now()}
	return r
}

// shown returns a URL without its login.
func shown(u *url.URL) string { return u.Scheme + "://" + u.Host + u.EscapedPath() }

// run dials one address after another until ctx ends.
func (r *remote) run(ctx context.Context) {
	defer close(r.done)
	var round []address
	var logged time.Time
	for failures := 0; ; failures++ {
		if len(round) == 0 {
			round = r.addresses()
		}
		to := round[0]
		round = round[1:]
		joined, why := r.connect(ctx, to)
		if ctx.Err() != nil {
			return
		}
		r.setStatus(to.url, why)
		if joined {
			failures, round = -1, nil
		} else if failures == 0 || time.Since(logged) >= repeatEvery {
			logged = time.Now()
			r.s.log.Warn("cannot connect to leaf-node remote; retrying", "url", shown(to.url), "account", r.snapshot().Account, "err", why)
		}
		if !retry.Sleep(ctx, r.pause(why)) {
			return
		}
	}
}

// pause returns how long to wait before the next attempt.
func (r *remote) pause(why error) time.Duration {
	d := cmp.Or(r.s.options().Reconnect, DefaultReconnect)
	told, _ := errors.AsType[peerError](why)
	says := func(text string) bool { return strings.Contains(string(told), text) }
	switch {
	case errors.Is(why, errLoop), says(textLoop), says(textSameCluster), says(textViolation):
		d = max(d, pauseAfterConflict)
	case says(textMinVersion):
		d = max(d, pauseAfterVersion)
	}
	return d + rand.N(d/10+1) // many leaf nodes lose their hub at the same moment
}

// addresses returns the addresses for one round of attempts.
func (r *remote) addresses() (list []address) {
	config := r.config.Load()
	for _, u := range config.URLs {
		list = append(list, address{u, u.Hostname()})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range r.discovered {
		if !config.IgnoreDiscovered && !slices.ContainsFunc(list, func(a address) bool { return hostPort(a.url) == hostPort(d.url) }) {
			list = append(list, d)
		}
	}
	if !config.NoRandomize {
		rand.Shuffle(len(list), func(i, k int) { list[i], list[k] = list[k], list[i] })
	}
	return list
}

// discover takes the addresses that the peer at from has announced. They get its login and its TLS.
func (r *remote) discover(from address, secure bool, hosts []string) {
	if len(hosts) == 0 || isWebSocket(from.url) {
		return
	}
	var list []address
	for _, host := range hosts[:min(len(hosts), maxDiscovered)] {
		u, err := url.Parse(from.url.Scheme + "://" + host)
		if err != nil || u.Host != host || u.Port() == "" || len(host) > maxName {
			continue
		}
		u.User = from.url.User
		if secure {
			u.Scheme = "tls"
		}
		a := address{u, u.Hostname()}
		if net.ParseIP(a.name) != nil && net.ParseIP(from.name) == nil {
			a.name = from.name
		}
		list = append(list, a)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.discovered = list
}

func hostPort(u *url.URL) string {
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), strconv.Itoa(DefaultPort)))
}

// setStatus records that the remote is connected if err is nil, and otherwise why it is not.
func (r *remote) setStatus(u *url.URL, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.status.Connected != (err == nil) {
		r.status.Since = time.Now()
	}
	r.status.URL, r.status.Connected, r.status.Err = shown(u), err == nil, err
}

func (r *remote) snapshot() RemoteStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

// connect makes one connection, and serves it until it ends.
func (r *remote) connect(ctx context.Context, to address) (joined bool, why error) {
	config := r.config.Load()
	var nc net.Conn
	if config.Dial != nil {
		nc, why = config.Dial(ctx, to.url)
	} else {
		dialing, cancel := context.WithTimeout(ctx, cmp.Or(config.DialTimeout, DefaultDialTimeout))
		nc, why = r.s.broker.Network().Dial(dialing, hostPort(to.url))
		cancel()
	}
	if why != nil {
		return false, why
	}
	c := r.s.newConn(ctx, nc)
	c.remote, c.dialed = r, to.url.Host
	c.discovered = func(hosts []string) { r.discover(to, c.about.TLS, hosts) }
	why = c.run(func() error {
		err := c.solicit(config, to)
		joined = err == nil
		if joined {
			r.setStatus(to.url, nil)
		}
		return err
	})
	return joined, why
}

// solicit is the solicitor's handshake.
func (c *conn) solicit(config *Remote, to address) error {
	set, a := c.s.broker.Settings(), &c.about
	a.Solicited, a.Spoke, a.Isolated = true, !config.Hub, config.Isolate
	a.Account, a.WebSocket, a.TLS = cmp.Or(config.Account, broker.GlobalAccount), isWebSocket(to.url), to.url.Scheme == "wss"
	c.compression = config.Compression
	if a.WebSocket {
		c.compression = Compression{Mode: CompressionOff}
	}
	hello, err := c.openRemote(config, to)
	if err != nil {
		return err
	}
	defer c.within(connectTimeout, errNoAnswer)()
	mode, err := c.compression.agree(hello.Compression)
	if err != nil {
		return err
	}
	if mode != CompressionOff {
		if err := c.out.write(document("INFO", info{ID: c.s.broker.ID(), Name: c.s.broker.Name(), Compression: mode})); err != nil {
			return err
		}
		c.compress(mode)
		if hello, err = c.readInfo(); err != nil {
			return err
		}
	}
	a.Name, a.ServerID, a.Cluster, a.Domain, a.Version = cmp.Or(hello.Name, hello.ID), hello.ID, hello.Cluster, hello.Domain, hello.Version
	c.headers, c.peerPayload, c.origins = hello.Headers && !set.NoHeaders, hello.MaxPayload, hello.Origins

	said := &connect{
		ID: c.s.broker.ID(), Name: c.s.broker.Name(), Version: set.Version, Proto: protocolLevel, Cluster: c.clusterFor(hello), Domain: set.Domain,
		Account: a.Account, Hub: config.Hub, Headers: c.headers, JetStream: set.JetStream, Deny: config.DenyImports,
		Isolate: config.RequestIsolation, Compression: c.level, Origins: true,
	}
	if err := said.addLogin(config, to.url, hello.Nonce); err != nil {
		return err
	}
	if err := c.out.write(document("CONNECT", said)); err != nil {
		return err
	}
	answer, err := c.readInfo()
	for err == nil && hello.InfoOnConnect && !answer.Connected {
		answer, err = c.readInfo()
	}
	if err != nil {
		return err
	}
	a.RemoteAccount = answer.Account
	if err := a.checkNames(); err != nil {
		return err
	}
	c.discovered(answer.URLs)
	c.rights.send, c.rights.receive = answer.Export.Denying(config.DenyExports), answer.Import.Denying(config.DenyImports)
	return c.s.join(c)
}

// clusterFor returns the cluster that CONNECT names. After a failover, a cluster of nats-servers may still
// have the previous connection at another node. It sends that one's interest back, which looks like a
// loop, unless both name the same cluster. So a single server names one for each of its accounts. It
// does not for an account with several remotes, which may be a real loop.
func (c *conn) clusterFor(hello *info) string {
	remotes := 0
	for _, r := range c.s.options().Remotes {
		if cmp.Or(r.Account, broker.GlobalAccount) == c.about.Account {
			remotes++
		}
	}
	if own := c.s.broker.Settings().Cluster; own != "" || hello.Origins || hello.Cluster == "" || remotes != 1 {
		return own
	}
	return "edge-" + hash(c.s.broker.Name()+"\n"+c.about.Account, 12)
}

// openRemote reads the acceptor's first INFO, and starts TLS before or after it.
func (c *conn) openRemote(config *Remote, to address) (*info, error) {
	secure := func() error {
		tc := &tls.Config{MinVersion: tls.VersionTLS12}
		if config.TLS != nil {
			tc = config.TLS.Clone()
		}
		tc.ServerName = cmp.Or(tc.ServerName, to.name)
		return c.secure(tls.Client(c.sock, tc), cmp.Or(config.TLSTimeout, broker.DefaultTLSTimeout))
	}
	if config.TLSFirst && !c.about.WebSocket {
		if err := secure(); err != nil {
			return nil, err
		}
	}
	stop := c.within(cmp.Or(config.FirstInfoTimeout, DefaultFirstInfoTimeout), errNoInfo)
	hello, err := c.readInfo()
	switch stop(); {
	case err != nil:
		return nil, err
	case hello.ClientID == 0 || hello.URLs == nil && !hello.InfoOnConnect:
		return nil, errWrongPort
	case config.TLSFirst || c.about.WebSocket:
	case hello.TLS:
		err = secure()
	case config.TLS != nil || to.url.Scheme == "tls":
		err = errors.New("the remote asks for TLS, but the peer offers none; add `tls` to the peer's `leafnodes`")
	}
	return hello, err
}

// readInfo reads the acceptor's next INFO during the handshake.
func (c *conn) readInfo() (*info, error) {
	for {
		ev, err := c.in.next()
		if err != nil {
			return nil, err
		}
		switch ev.Op {
		case wire.OpInfo:
			var doc info
			if json.Unmarshal(ev.Arg, &doc) != nil {
				return nil, wire.ErrParser
			}
			return &doc, nil
		case wire.OpErr:
			return nil, newPeerError(ev.Arg)
		case wire.OpPing:
			c.send([]byte("PONG\r\n"))
		case wire.OpOK:
		default:
			return nil, wire.ErrProtocol
		}
	}
}

// addLogin adds the remote's credentials, and signs the nonce if they have a key.
func (said *connect) addLogin(config *Remote, u *url.URL, nonce string) error {
	if u.User != nil {
		said.User = u.User.Username()
		said.Pass, _ = u.User.Password()
		if said.Pass == "" {
			said.Token = said.User
		}
	}
	var key nkeys.KeyPair
	var err error
	switch {
	case config.Credentials != "":
		if said.JWT, key, err = readCredentials(config.Credentials); err != nil {
			return fmt.Errorf("credentials %s: %w", config.Credentials, err)
		}
	case config.NKeySeed != "":
		if key, err = nkeys.FromSeed([]byte(config.NKeySeed)); err != nil {
			return fmt.Errorf("nkey: %w", err)
		}
		said.NKey, _ = key.PublicKey() // cannot fail: the seed is valid
	default:
		return nil
	}
	defer key.Wipe()
	if strings.HasPrefix(nonce, "{") { // NATS reserves such nonces, so that no signature can pass for that of a document
		return errors.New("the peer's nonce is invalid")
	}
	var signature []byte
	if key.Algorithm().IsPostQuantum() {
		signature, err = key.SignWithContext([]byte(nonce), nkeys.ContextLeafAuthNonceV1)
	} else {
		signature, err = key.Sign([]byte(nonce))
	}
	said.Sig = base64.RawURLEncoding.EncodeToString(signature)
	return err
}

func readCredentials(path string) (jwt string, key nkeys.KeyPair, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", nil, err
	}
	defer clear(text)
	if jwt, err = nkeys.ParseDecoratedJWT(text); err != nil {
		return "", nil, err
	}
	if !strings.HasPrefix(jwt, "eyJ") || strings.ContainsAny(jwt, " \n") { // never send a seed in place of the JWT
		return "", nil, errors.New("the file holds no user JWT")
	}
	key, err = nkeys.ParseDecoratedUserNKey(text)
	return jwt, key, err
}
