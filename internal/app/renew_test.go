//go:build unix

package app

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/config"
)

// Replacing the certificate and key files, one after the other, renews the certificate for clients
// without a reload.
func TestCertificateRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &config.TLS{}
		c.CertFile, c.KeyFile, _ = keyPair(t)
		if err := config.LoadTLS(c); err != nil {
			t.Fatal(err)
		}
		conf := renewingTLS(c, slog.New(slog.DiscardHandler))
		shown := func() []byte {
			time.Sleep(time.Minute)
			return resolveTLS(conf).Certificates[0].Certificate[0]
		}
		replace := func(file, by string) {
			b, err := os.ReadFile(by)
			if err == nil {
				// Set the modification time explicitly. The file system's clock is coarse, and does
				// not advance with the fake clock of synctest.
				err = errors.Join(os.WriteFile(file, b, 0o600), os.Chtimes(file, time.Time{}, time.Now()))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		was := shown()
		cert, key, _ := keyPair(t)
		replace(c.CertFile, cert)
		if !bytes.Equal(shown(), was) {
			t.Error("a certificate is shown whose key is not there yet")
		}
		replace(c.KeyFile, key)
		if bytes.Equal(shown(), was) {
			t.Error("the renewed certificate is not shown")
		}
	})
}
