package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"petiole/internal/base/network"
	"petiole/node"
	"petiole/node/ops/admin"
)

const (
	connectTimeout = 10 * time.Second
	// A request above largeRequest bytes waits for the hub's consent, so that a refusal does not arrive as a
	// broken connection.
	largeRequest = 32 << 10
)

// remoteHub sends admin commands to a hub's HTTP port.
type remoteHub struct {
	url            *url.URL // without the login, so errors may show it
	user, password string
	// transport is used without an http.Client, which would follow redirects with the password.
	transport *http.Transport
}

func newTransport(trust *tls.Config) *http.Transport {
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, // never applies to loopback, and tunnels HTTPS
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, connectTimeout)
			defer cancel()
			return network.System.Dial(ctx, addr)
		},
		TLSClientConfig: trust, TLSHandshakeTimeout: connectTimeout, ExpectContinueTimeout: connectTimeout,
	}
}

// do is [cli.Flags.Remote].
func (h *remoteHub) do(ctx context.Context, name string, request, answer any) error {
	body, err := admin.EncodeRequest(request)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, h.url.JoinPath(admin.CommandPath, name).String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.SetBasicAuth(h.user, h.password)
	req.Header.Set("Content-Type", "application/json")
	if len(body) > largeRequest {
		req.Header.Set("Expect", "100-continue")
	}
	resp, err := admin.RoundTrip(h.transport, req)
	if err != nil && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return fmt.Errorf("no answer from %s in time: check the line, and the hub's load and log; %s", h.url, mayHaveRun)
	}
	if err != nil {
		return fmt.Errorf("no answer from %s: %w; %s", h.url, err, remedyFor(err))
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return h.refusal(resp)
	}
	if err := json.NewDecoder(resp.Body).Decode(answer); err != nil {
		return fmt.Errorf("cannot read the answer of %s: %w; %s", h.url, err, remedyFor(err))
	}
	return nil
}

const mayHaveRun = "the command may have run: see `hub edges history`"

// remedyFor returns the advice for a request that has failed on its way.
func remedyFor(err error) string {
	var op *net.OpError
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "use a name that the hub's certificate has, and give its authority with --hub-ca FILE"
	case errors.As(err, new(tls.RecordHeaderError)), errors.As(err, &op) && op.Op == "dial":
		return "--hub needs the address of the hub's https_port"
	}
	return "if the address is that of the hub's page, " + mayHaveRun
}

// refusal returns the error for a response other than 200.
func (h *remoteHub) refusal(resp *http.Response) error {
	var said admin.CommandError
	_ = json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&said) // a proxy sends no JSON
	switch code := resp.StatusCode; {
	case code == http.StatusUnprocessableEntity && said.Exit > 0:
		return &said
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return &admin.CommandError{Exit: node.ExitRefused, Text: fmt.Sprintf("%s refuses the login or the command: %s", h.url, cmp.Or(said.Text, resp.Status))}
	case code/100 == 3:
		return fmt.Errorf("%s redirects, and the password follows no redirect: give the final address with --hub", h.url)
	case code/100 == 5 && (code != http.StatusServiceUnavailable || said.Text == ""): // a hub that is not ready says so with 503
		return fmt.Errorf("%s answers %s; %s", h.url, cmp.Or(said.Text, resp.Status), mayHaveRun)
	case said.Text != "":
		return fmt.Errorf("%s: %s", h.url, said.Text)
	case code == http.StatusBadRequest && h.url.Scheme == "http":
		return fmt.Errorf("%s answers %s: if that is its https_port, write https://", h.url, resp.Status)
	case code == http.StatusNotFound, code == http.StatusMethodNotAllowed:
		return fmt.Errorf("%s takes no commands: --hub needs the address of the hub's page, with its http_base_path", h.url)
	}
	return fmt.Errorf("%s answers %s", h.url, resp.Status)
}
