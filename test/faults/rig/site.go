//go:build linux

package rig

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Export is a stream that the edge sends to the hub.
type Export struct {
	Stream, To string
	Priority   string // by default the key is omitted, because older edges do not know it
}

// The logins that a Site's hub accepts from edges: the one that the Site's edge uses, and one that
// may write only the stream LimitedStream.
const (
	EdgeUser        = "rig"
	EdgePassword    = "rig-password"
	LimitedUser     = "limited"
	LimitedPassword = "limited-password"
	LimitedStream   = "LIMITED"
)

// Site is one edge and, if it has one, its hub, with their configuration files,
// ports and stores. Both keep their ports over restarts.
type Site struct {
	Dir      string
	Programs Programs
	Exports  []Export // the streams that the edge exports; without these or Read, the edge has no hub
	// EdgeStore and HubStore are the store directories; default Dir/edge-store
	// and Dir/hub-store.
	EdgeStore, HubStore string
	// Uplink is the UDP address at which the edge is told to reach its hub. It defaults to the
	// hub's own address. Set it to put a relay between the two.
	Uplink string
	// Linger is the value of `linger` in the edge's `hub` block. By default the key is omitted.
	Linger time.Duration
	// SyncInterval is the edge's sync_interval. By default the edge syncs before every
	// acknowledgement.
	SyncInterval time.Duration
	// Permissions is the content of the hub's `permissions` block for EdgeUser; default none.
	Permissions string
	// HubMore has further lines of the hub's configuration.
	HubMore string
	// Read lists the hub's streams that EdgeUser may read. If it has any, the edge links to the hub
	// even without exports.
	Read []string
	// StartTimeout replaces the constant of that name, for emulated programs.
	StartTimeout time.Duration

	EdgeAddr, HubAddr string // the addresses at which edge and hub listen for clients
	LinkAddr          string // the hub's UDP port for edges
	Pin               string // fingerprint of the hub's certificate
	cert, key         string // the certificate's files

	Edge, Hub *Process
}

// StartTimeout is how long a program may take until it serves, including the
// recovery of its store.
const StartTimeout = 30 * time.Second

// StopTimeout bounds how long a program takes to stop, however busy the machine is.
const StopTimeout = time.Minute

// Prepare chooses ports, makes the hub's certificate and writes the
// configuration files. It starts nothing.
func (s *Site) Prepare() error {
	if s.EdgeStore == "" {
		s.EdgeStore = filepath.Join(s.Dir, "edge-store")
	}
	if s.HubStore == "" {
		s.HubStore = filepath.Join(s.Dir, "hub-store")
	}
	edgePort, err1 := FreePort()
	hubPort, err2 := FreePort()
	linkPort, err3 := FreeUDPPort()
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	s.EdgeAddr, s.HubAddr, s.LinkAddr = Addr(edgePort), Addr(hubPort), Addr(linkPort)
	if s.Uplink == "" {
		s.Uplink = s.LinkAddr
	}
	var err error
	if s.cert, s.key, s.Pin, err = Certificate(s.Dir, "hub"); err != nil {
		return err
	}
	if err := s.WriteEdgeConfig(""); err != nil {
		return err
	}
	return s.WriteHubConfig()
}

// WriteHubConfig writes the hub's configuration file.
func (s *Site) WriteHubConfig() error {
	_, err := WriteFile(s.Dir, "hub.conf", fmt.Sprintf(`listen: %q
server_name: rig-hub
jetstream { store_dir: %q, sync_interval: always }
%s`, s.HubAddr, s.HubStore, s.edgesBlock(s.LinkAddr)+s.HubMore))
	return err
}

// edgesBlock returns the `edges` block of a hub's configuration, which accepts the site's edge on
// the address listen.
func (s *Site) edgesBlock(listen string) string {
	var permissions string
	if s.Permissions != "" { // write `permissions` only if it is set, because older hubs do not know the key
		permissions = ", permissions { " + s.Permissions + " }"
	}
	if len(s.Read) > 0 {
		permissions += ", read: [" + strings.Join(s.Read, ", ") + "]"
	}
	return fmt.Sprintf(`edges {
  listen: %q
  tls { cert_file: %q, key_file: %q }
  users: [
    { user: %s, password: %q, streams: "*"%s }
    { user: %s, password: %q, streams: %s }
  ]
}
`, listen, s.cert, s.key, EdgeUser, EdgePassword, permissions, LimitedUser, LimitedPassword, LimitedStream)
}

// WriteEdgeConfig writes the edge's configuration file, and appends the text in more to it.
func (s *Site) WriteEdgeConfig(more string) error {
	var b strings.Builder
	sync := "always"
	if s.SyncInterval > 0 {
		sync = s.SyncInterval.String()
	}
	fmt.Fprintf(&b, "listen: %q\nserver_name: rig-edge\njetstream { store_dir: %q, sync_interval: %q }\n", s.EdgeAddr, s.EdgeStore, sync)
	if len(s.Exports)+len(s.Read) > 0 {
		fmt.Fprintf(&b, "hub {\n  urls: [\"quic://%s\"]\n  user: %s, password: %q\n  tls { pinned: %q }\n", s.Uplink, EdgeUser, EdgePassword, s.Pin)
		if s.Linger > 0 { // write linger only if it is set, because older edges do not know the key
			fmt.Fprintf(&b, "  linger: %q\n", s.Linger)
		}
		b.WriteString("}\nexports: [\n")
		for _, e := range s.Exports {
			fmt.Fprintf(&b, "  { stream: %s, to: %s", e.Stream, e.To)
			if e.Priority != "" {
				b.WriteString(", priority: " + e.Priority)
			}
			b.WriteString(" }\n")
		}
		b.WriteString("]\n")
	}
	b.WriteString(more)
	_, err := WriteFile(s.Dir, "edge.conf", b.String())
	return err
}

// StartEdge starts the edge and waits until it serves clients.
func (s *Site) StartEdge() (err error) {
	s.Edge, err = s.start("edge", s.Programs.Edge, s.EdgeAddr)
	return err
}

// StartHub starts the hub and waits until it serves clients and takes commands on its admin socket.
func (s *Site) StartHub() (err error) {
	if s.Hub, err = s.start("hub", s.Programs.Hub, s.HubAddr); err != nil {
		return err
	}
	return s.Hub.AwaitLog("hub is ready", cmp.Or(s.StartTimeout, StartTimeout)) // the socket opens earlier, but refuses commands until this line
}

func (s *Site) start(name, path, addr string) (*Process, error) {
	p, err := Start(name, filepath.Join(s.Dir, name+".log"), path, "-c", filepath.Join(s.Dir, name+".conf"))
	if err != nil {
		return nil, err
	}
	if err := WaitReady(p, addr, cmp.Or(s.StartTimeout, StartTimeout)); err != nil {
		p.Kill()
		return nil, err
	}
	return p, nil
}

// Close kills the edge and the hub if they are still running.
func (s *Site) Close() {
	for _, p := range []*Process{s.Edge, s.Hub} {
		if p != nil {
			p.Kill()
		}
	}
}

// EdgeURL and HubURL are where clients connect.
func (s *Site) EdgeURL() string { return "nats://" + s.EdgeAddr }

// HubURL is where the hub's clients connect.
func (s *Site) HubURL() string { return "nats://" + s.HubAddr }

// CreateStream makes a file stream at the edge.
func (s *Site) CreateStream(ctx context.Context, name string, subjects ...string) error {
	return s.onEdge(func(nc *nats.Conn) error {
		js, err := jetstream.New(nc)
		if err != nil {
			return err
		}
		_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: name, Subjects: subjects, Storage: jetstream.FileStorage})
		if err != nil {
			return fmt.Errorf("create stream %s: %w", name, err)
		}
		return nil
	})
}

// ReadEdge returns the messages of a stream at the edge, starting at the sequence from.
func (s *Site) ReadEdge(ctx context.Context, stream string, from uint64) (held []Held, err error) {
	err = s.onEdge(func(nc *nats.Conn) error {
		held, err = ReadStream(ctx, nc, stream, from)
		return err
	})
	return held, err
}

// ReadHub is ReadEdge for the hub.
func (s *Site) ReadHub(ctx context.Context, stream string, from uint64) (held []Held, err error) {
	err = on(s.HubURL(), func(nc *nats.Conn) error {
		held, err = ReadStream(ctx, nc, stream, from)
		return err
	})
	return held, err
}

// WaitHub returns once the hub's stream holds at least msgs messages. The error
// says how many it held when ctx ended.
func (s *Site) WaitHub(ctx context.Context, stream string, msgs uint64) error {
	return on(s.HubURL(), func(nc *nats.Conn) error {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for {
			n, _, err := StreamLast(ctx, nc, stream)
			if err == nil && n >= msgs {
				return nil
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
				return fmt.Errorf("the hub's stream %s holds %d of %d messages: %w", stream, n, msgs, errors.Join(ctx.Err(), err))
			}
		}
	})
}

func (s *Site) onEdge(fn func(*nats.Conn) error) error { return on(s.EdgeURL(), fn) }

func on(url string, fn func(*nats.Conn) error) error {
	nc, err := nats.Connect(url, nats.Timeout(StartTimeout), nats.MaxReconnects(0))
	if err != nil {
		return fmt.Errorf("connect to %s: %w", url, err)
	}
	defer nc.Close()
	return fn(nc)
}

// Certificate makes a self-signed certificate for 127.0.0.1 and returns its
// files and its fingerprint.
func Certificate(dir, name string) (certFile, keyFile, pin string, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", "", "", err
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "rig " + name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		DNSNames:    []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	if err != nil {
		return "", "", "", err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return "", "", "", err
	}
	certFile, keyFile = filepath.Join(dir, name+"-cert.pem"), filepath.Join(dir, name+"-key.pem")
	err = errors.Join(
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600))
	sum := sha256.Sum256(der)
	return certFile, keyFile, "sha256:" + hex.EncodeToString(sum[:]), err
}
