//go:build unix

package node

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/config"
	"petiole/internal/testkit/optest"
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

func TestRenewedBlocks(t *testing.T) {
	for want, text := range map[string]string{
		"cluster.tls":          `cluster { name: C, port: 6222, authorization { user: node, password: secret }, TLS }`,
		"gateway.tls":          `gateway { name: C, port: 7222, authorization { user: node, password: secret }, TLS }`,
		"gateway.gateways.tls": `gateway { name: C, port: 7222, authorization { user: node, password: secret }, gateways: [{ name: D, url: "nats://d:7222", TLS }, { name: E, url: "nats://e:7222", TLS }] }`,
		"resolver_tls":         `operator: OPERATOR, resolver: "URL(https://accounts.example/jwt/v1/accounts/)", resolver_TLS`,
	} {
		cert, key, _ := keyPair(t)
		block := fmt.Sprintf("tls { cert_file: %q, key_file: %q }", cert, key)
		text = "server_name: n, " + strings.NewReplacer("TLS", block, "OPERATOR", optest.NewOperator(t).JWT).Replace(text)
		cur := loadHubText(t, text)
		if got := renewedBlocks(cur, loadHubText(t, text)); len(got) > 0 {
			t.Errorf("%s: without a renewal: %q", want, got)
		}
		newCert, newKey, _ := keyPair(t)
		if err := errors.Join(os.Rename(newCert, cert), os.Rename(newKey, key)); err != nil {
			t.Fatal(err)
		}
		if got := renewedBlocks(cur, loadHubText(t, text)); strings.Join(got, " ") != want {
			t.Errorf("got %q, want %s", got, want)
		}
	}
}
