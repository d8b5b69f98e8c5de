package resolver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"petiole/internal/base/network"
)

// URL fetches JWTs from an account server over HTTP. It appends the account's public key to a base
// URL.
type URL struct {
	base   string
	shown  string // the base URL without its password, for messages
	client *http.Client
}

// NewURL returns the resolver of base. A timeout of 0 is DefaultTimeout; conf may be nil.
func NewURL(via network.Network, base string, timeout time.Duration, conf *tls.Config) (*URL, error) {
	u, err := url.Parse(base)
	if err != nil {
		return nil, err
	}
	if u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return nil, fmt.Errorf("%s: not a URL that begins with http:// or https://", u.Redacted())
	}
	if timeout <= 0 {
		timeout = DefaultTimeout
	}
	return &URL{
		base:  strings.TrimSuffix(base, "/") + "/",
		shown: u.Redacted(),
		client: &http.Client{
			Timeout: timeout,
			// Ignore the environment's proxy settings: contact only the configured server.
			Transport: &http.Transport{
				DialContext:     func(ctx context.Context, _, addr string) (net.Conn, error) { return via.Dial(ctx, addr) },
				TLSClientConfig: conf, ForceAttemptHTTP2: conf == nil, MaxIdleConns: 10, IdleConnTimeout: 30 * time.Second,
			},
			CheckRedirect: sameServer,
		},
	}, nil
}

// sameServer refuses redirects to another server.
func sameServer(to *http.Request, via []*http.Request) error {
	if from := via[0].URL; to.URL.Scheme != from.Scheme || to.URL.Host != from.Host {
		return fmt.Errorf("it redirects to another server, %s: name that one in the configuration if it is meant", to.URL.Host)
	}
	if len(via) >= 10 {
		return errors.New("it redirects too often")
	}
	return nil
}

// Fetch implements Resolver.
func (u *URL) Fetch(ctx context.Context, key string) (string, error) {
	if err := checkKey(key); err != nil {
		return "", err
	}
	fail := func(err error) (string, error) {
		return "", fmt.Errorf("ask %s for account %s: %w", u.shown, key, err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.base+key, http.NoBody)
	if err != nil {
		return fail(err)
	}
	res, err := u.client.Do(req)
	if err != nil {
		if named, ok := errors.AsType[*url.Error](err); ok { // it names the URL, and so does the function fail
			err = named.Err
		}
		return fail(err)
	}
	defer res.Body.Close()
	switch res.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return fail(ErrUnknown)
	default:
		return fail(errors.New(res.Status))
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, MaxSize+1))
	if err != nil {
		return fail(err)
	}
	jwt := strings.TrimSpace(string(text))
	if t, err := Peek(jwt); err != nil {
		return fail(err)
	} else if t.Subject != key {
		return fail(fmt.Errorf("%w: it belongs to account %s", ErrDamaged, t.Subject))
	}
	return jwt, nil
}

// Close closes idle HTTP connections.
func (u *URL) Close() { u.client.CloseIdleConnections() }
