package link

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/linktest"
	"petiole/internal/testkit/testwait"
	"petiole/sync/auth"
)

// An edge that pins the hub's certificate can still connect after the hub rotated it while the edge
// was offline.
func TestCertificateChanges(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		first := r.hub.Fingerprint()
		pinned := func(o *EdgeOptions) { o.Config.TLS.Pinned = first }
		e := r.edge(t, r.url(), pinned)
		known := func() bool { b, _ := r.states.Get("/hub certificates"); return b != nil }
		testwait.Until(t, "announcement kept", known)
		e.Close()

		r.hub.Close()
		for _, f := range []string{auth.HubCertFile, auth.HubKeyFile} {
			if err := os.Remove(filepath.Join(r.hubDir, f)); err != nil {
				t.Fatal(err)
			}
		}
		r.startHub(t, anyPort, nil)
		if r.hub.Fingerprint() == first {
			t.Fatal("the certificate is the same")
		}
		e = r.edge(t, r.url(), pinned)
		r.stream.AddN(5, 8)
		r.targets.WaitCount(t, "PLANT", 5)
		testwait.Until(t, "first one given up", func() bool { return !slices.Contains(trusted(e), "pin/"+first[len("sha256:"):][:12]) })
		e.Close()

		// A certificate configured in files is presented to edges that have not pinned a generated
		// one, and may be renewed at any time.
		dir := t.TempDir()
		cert, key := filepath.Join(dir, "c.pem"), filepath.Join(dir, "k.pem")
		renew := func() {
			from := otherCertificate(t)
			if err := errors.Join(os.Rename(filepath.Join(from, auth.HubCertFile), cert), os.Rename(filepath.Join(from, auth.HubKeyFile), key)); err != nil {
				t.Fatal(err)
			}
		}
		renew()
		r.hub.Close()
		r.startHub(t, anyPort, func(c *HubConfig) { c.TLS.CertFile, c.TLS.KeyFile = cert, key })
		file := r.hub.Fingerprint()
		states := linktest.NewStates()
		byFile := func(o *EdgeOptions) { o.Config.TLS.Pinned, o.States = file, states }
		e = r.edge(t, r.url(), byFile)
		testwait.Until(t, "linked by the file's", func() bool { return e.Status().Connected && len(trusted(e)) > 1 })
		e.Close()
		renew()
		time.Sleep(time.Minute) // the hub rereads the files
		if r.hub.Fingerprint() == file {
			t.Fatal("the renewed certificate is not read")
		}
		e = r.edge(t, r.url(), byFile)
		testwait.Until(t, "linked after the renewal", func() bool { return e.Status().Connected })
		e.Close()

		// After the configured pins change, the edge no longer trusts the pins that it learned from
		// the hub earlier.
		e = r.edge(t, r.url(), func(o *EdgeOptions) { o.Config.TLS.Pinned, o.States = first, states })
		testwait.Until(t, "refused", func() bool { return strings.Contains(e.Status().LastError, "is not trusted") })
	})
}

// trusted returns the ALPN names by which the edge tells the hub which certificates it accepts.
func trusted(e *Edge) []string { return e.trust.Client(&tls.Config{}, "").NextProtos }
