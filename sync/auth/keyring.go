package auth

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"petiole/storage/vfs"
)

// The nodes of a cluster share their generated certificates in a keyring. Each node starts with the
// copy in its own directory, so that it can start without a majority of the cluster. It later
// merges that copy with the cluster's keyring.

// HubKeyringFile is a node's copy of the keyring. [HubCertFile], [HubKeyFile] and [HubNextFile] are
// written from it. Removing HubCertFile and HubKeyFile rotates the certificate, as on a single hub.
const HubKeyringFile = "hub-keyring.json"

// maxOthers bounds keyring.Others.
const maxOthers = 32

// keyPair is a certificate with its key. Its text form is PEM.
type keyPair struct {
	cert *tls.Certificate
	text []byte
}

func newKeyPair() (p keyPair, err error) {
	cert, key, err := selfSigned()
	if err == nil {
		err = p.UnmarshalText(append(cert, key...))
	}
	return p, err
}

// readKeyPair reads a pair from files.
func readKeyPair(dir string, names ...string) (p keyPair, err error) {
	var text []byte
	for _, name := range names {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return p, err
		}
		text = append(append(text, bytes.TrimSpace(b)...), '\n')
	}
	err = p.UnmarshalText(text)
	return p, err
}

// MarshalText implements [encoding.TextMarshaler].
func (p keyPair) MarshalText() ([]byte, error) { return p.text, nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (p *keyPair) UnmarshalText(text []byte) error {
	c, err := tls.X509KeyPair(text, text)
	if err != nil {
		return err
	}
	p.cert, p.text = &c, bytes.Clone(text)
	return checkSelfSignature(&c)
}

// keyring holds a hub's generated certificates. It is immutable.
type keyring struct {
	Own  keyPair `json:"own"`
	Next keyPair `json:"next"`
	// Others are the certificates that nodes used before they joined the cluster. The hub presents
	// one of them only to an edge that has pinned it.
	Others []keyPair `json:"others,omitempty"`
	// Retired lists the certificates that rotation has replaced, so that a node that was offline
	// cannot bring them back.
	Retired []pin `json:"retired,omitempty"`
	// Inherited is true if Own, or a certificate that Own replaced, dates from the time when this node
	// was a hub without a cluster. Since is when the first of those certificates was issued.
	Inherited bool      `json:"inherited,omitempty"`
	Since     time.Time `json:"since"`
}

func decodeKeyring(b []byte) (k keyring, err error) {
	if err := json.Unmarshal(b, &k); err != nil {
		return k, err
	}
	if k.Next.cert == nil || slices.ContainsFunc(k.presented(), func(p keyPair) bool { return p.cert == nil }) {
		return k, errors.New("a certificate is missing")
	}
	return k, nil
}

// presented returns the certificates that the hub may present to edges: k.Own and k.Others.
func (k keyring) presented() []keyPair { return append([]keyPair{k.Own}, k.Others...) }

func (k keyring) retired(p keyPair) bool { return slices.Contains(k.Retired, pinOf(p.cert)) }

func (k keyring) knows(p keyPair) bool {
	return k.retired(p) || slices.ContainsFunc(k.presented(), func(o keyPair) bool { return pinOf(o.cert) == pinOf(p.cert) })
}

// rotated returns the keyring after a rotation, in which k.Next replaces all the certificates
// presented so far.
func (k keyring) rotated(next keyPair) keyring {
	k.Retired = slices.Clone(k.Retired)
	for _, p := range k.presented() {
		k.Retired = append(k.Retired, pinOf(p.cert))
	}
	k.Own, k.Next, k.Others = k.Next, next, nil
	return k
}

// outranks reports whether this node's certificate should replace the cluster's. That is so if the
// node used it earlier as a single hub, because edges may have pinned it. But an older certificate
// of the cluster stays. If that one was generated for the cluster, it stays only if it is older by
// a day, to allow for wrong clocks.
func (k keyring) outranks(shared keyring) bool {
	if shared.Inherited {
		return k.Inherited && k.Since.Before(shared.Since)
	}
	return k.Inherited && k.Since.Before(shared.Since.Add(24*time.Hour))
}

// mergedInto merges a node's keyring into the cluster's, and reports whether that added anything.
func (k keyring) mergedInto(shared keyring) (keyring, bool) {
	if shared.knows(k.Own) {
		return shared, false
	}
	winner, loser := shared, k
	if k.retired(shared.Own) || k.outranks(shared) {
		winner, loser = k, shared
	}
	for _, p := range loser.presented() {
		if !winner.knows(p) {
			winner.Others = append([]keyPair{p}, winner.Others[:min(len(winner.Others), maxOthers-1)]...)
		}
	}
	for _, p := range loser.Retired {
		if !slices.Contains(winner.Retired, p) {
			winner.Retired = append(slices.Clip(winner.Retired), p)
		}
	}
	return winner, true
}

// loadKeyring reads a node's keyring, or makes its first one.
func loadKeyring(dir string, log *slog.Logger) (k keyring, err error) {
	b, err := os.ReadFile(filepath.Join(dir, HubKeyringFile))
	if err == nil {
		k, err = decodeKeyring(b)
	}
	switch {
	case errors.Is(err, fs.ErrPermission):
		return k, fmt.Errorf("%w; let the user that runs the hub read it", err)
	case err != nil:
		if !errors.Is(err, fs.ErrNotExist) {
			log.Error("this node's copy of the cluster's certificates is damaged and will be fetched again; check the disk", "error", err)
		}
		if k, err = firstKeyring(dir, log); err != nil {
			return k, err
		}
	case missing(dir, HubCertFile):
		next, err := newKeyPair()
		if err != nil {
			return k, err
		}
		k = k.rotated(next)
		log.Info("the hub's next certificate replaces the one that was removed, on all nodes", "certificate", pinOf(k.Own.cert).String())
	}
	k.save(dir, log)
	return k, nil
}

func missing(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return errors.Is(err, fs.ErrNotExist)
}

// firstKeyring builds a node's first keyring. It uses the certificates in dir if the node ran there
// as a single hub before, and otherwise generates new ones.
func firstKeyring(dir string, log *slog.Logger) (k keyring, err error) {
	k.Inherited = !missing(dir, HubCertFile) || !missing(dir, HubNextFile)
	if _, _, err := ownCertificates(dir, log); err != nil {
		return k, err
	}
	if k.Own, err = readKeyPair(dir, HubCertFile, HubKeyFile); err != nil {
		return k, err
	}
	k.Since = k.Own.cert.Leaf.NotBefore
	if k.Next, err = readKeyPair(dir, HubNextFile); err != nil { // the file may be missing because the disk was full
		k.Next, err = newKeyPair()
	}
	return k, err
}

// save writes the certificate files and the keyring file where they differ from k. The keyring file
// comes last. If it came first, a crash before the certificate is written would look like another
// request to rotate.
func (k keyring) save(dir string, log *slog.Logger) {
	ring, err := json.Marshal(k)
	write := func(name string, content []byte) {
		path := filepath.Join(dir, name)
		if has, _ := os.ReadFile(path); err == nil && !bytes.Equal(has, content) {
			err = vfs.WriteFile(path, content)
		}
	}
	cert, key := splitPEM(k.Own.text)
	write(HubKeyFile, key)
	write(HubCertFile, cert)
	write(HubNextFile, k.Next.text)
	write(HubKeyringFile, ring)
	if err != nil {
		log.Warn("the cluster's certificates are in use but not stored on this node; the next start tries again", "error", err)
	}
}

// Merge merges this node's keyring with shared, the cluster's keyring, which is nil if the cluster
// has none yet. If the node has certificates to add, the caller must store update as the cluster's
// keyring. Otherwise the node adopts shared, and changed reports whether that changed the
// fingerprints that edges should trust. Calls must not overlap.
func (id *Certificates) Merge(shared []byte) (update []byte, changed bool, err error) {
	next := *id.ring.Load()
	adds := shared == nil
	if !adds {
		k, err := decodeKeyring(shared)
		if err != nil {
			return nil, false, fmt.Errorf("the cluster's certificates: %w", err)
		}
		next, adds = next.mergedInto(k)
	}
	if adds {
		update, err = json.Marshal(next)
		return update, false, err
	}
	next.save(id.dir, id.log)
	before := id.Pins()
	id.ring.Store(&next)
	return nil, !slices.Equal(before, id.Pins()), nil
}
