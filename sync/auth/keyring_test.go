package auth

import (
	"crypto/tls"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func hubIn(t *testing.T, dir string, clustered bool) *Certificates {
	t.Helper()
	h, err := LoadCertificates(&ServerTLS{Dir: dir}, clustered, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// agree merges the nodes' keyrings into shared, and checks that all present want.
func agree(t *testing.T, shared []byte, want string, hubs ...*Certificates) []byte {
	t.Helper()
	for i, h := range slices.Concat(hubs, hubs) {
		update, _, err := h.Merge(shared)
		if err != nil || update != nil && i >= len(hubs) {
			t.Fatalf("merge %d does not settle: %v", i, err)
		}
		if update != nil {
			shared = update
		}
	}
	for i, h := range hubs {
		if h.Fingerprint() != want || !slices.Equal(h.Pins(), hubs[0].Pins()) {
			t.Fatalf("node %d has %v, want %s first", i, h.Pins(), want)
		}
	}
	return shared
}

// presents reports whether an edge that pins a certificate gets it.
func presents(h *Certificates, fingerprint string) bool {
	p, _ := parsePin(fingerprint)
	c, _ := h.choose(&tls.ClientHelloInfo{SupportedProtos: []string{trustPrefix + p.hint()}})
	return pinOf(c) == p
}

func TestKeyring(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirs := []string{t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()}
		node := func(i int) *Certificates { return hubIn(t, dirs[i], true) }
		pinned := hubIn(t, dirs[2], false).Pins()

		// The certificate of the node that used to be a single hub becomes the cluster's, although
		// that node merges last.
		a, b := node(0), node(1)
		early := b.Fingerprint()
		shared := agree(t, nil, a.Fingerprint(), a, b)
		shared = agree(t, shared, pinned[0], a, b, node(2))
		if a = node(0); !slices.Equal(a.Pins(), pinned) || !presents(a, early) {
			t.Errorf("restarted alone, a node has %v, want %v and %s", a.Pins(), pinned, early)
		}

		// The certificate of another former single hub does not replace the cluster's, because it
		// is newer.
		time.Sleep(time.Hour)
		hubIn(t, dirs[3], false)
		shared = agree(t, shared, pinned[0], node(3), a)

		// A damaged certificate or keyring file does not cause a rotation.
		for _, name := range []string{HubCertFile, HubKeyringFile} {
			if err := os.WriteFile(filepath.Join(dirs[1], name), []byte("{}"), 0o600); err != nil {
				t.Fatal(err)
			}
			shared = agree(t, shared, pinned[0], node(1), a)
		}

		// Two stopped nodes are both asked to rotate the certificate, but it rotates only once. A
		// node that was offline meanwhile adopts the new certificate.
		for _, dir := range dirs[:2] {
			os.Remove(filepath.Join(dir, HubCertFile))
			os.Remove(filepath.Join(dir, HubKeyFile))
		}
		shared = agree(t, shared, pinned[1], node(0), node(1))
		c := node(2)
		agree(t, shared, pinned[1], c, node(0))
		if presents(c, pinned[0]) || presents(c, early) {
			t.Error("a retired certificate is still presented")
		}
	})
}
