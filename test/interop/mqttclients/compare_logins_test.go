package mqttclients

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/faults/rig"
)

// This file has the scenarios about logins and rights; see scenarios.

func (s *server) try(connect mqtttest.Connect) string {
	if dialPort(s.t, s.port, packet.V5).Connect(connect).Reason.Failed() {
		return "refused"
	}
	return "admitted"
}

// systemTopics lists the topics below $SYS that a user with all rights may write.
func systemTopics(s *server) string {
	var taken []string
	for _, topic := range []string{"$SYS/broker/connection/a/state", "$SYS/broker/connection/a", "$SYS/broker/version", "$SYS/other"} {
		if !s.ops.Publish(mqtttest.Message{Topic: topic, QoS: 1}).Failed() {
			taken = append(taken, topic)
		}
	}
	return strings.Join(taken, " ")
}

// wildClientIDs lists what each client ID may write under a pattern.
func wildClientIDs(s *server) string {
	s.permit("pattern write cmd/%c/#")
	var results []string
	for _, id := range []string{"c", "+", "#", "c/x"} {
		c := s.connect(id, "dev", false)
		var taken []string
		for _, topic := range []string{"cmd/c", "cmd/c/x", "cmd/d"} {
			if !c.Publish(mqtttest.Message{Topic: topic, QoS: 1}).Failed() {
				taken = append(taken, topic)
			}
		}
		results = append(results, fmt.Sprint(id, " ", taken))
	}
	return strings.Join(results, ", ")
}

func forbiddenWill(s *server) string {
	return s.try(mqtttest.Connect{ClientID: "c", Username: "dev", Password: "secret", Will: &mqtttest.Message{Topic: "state"}})
}

func namelessPassword(s *server) string {
	return s.try(mqtttest.Connect{ClientID: "c", Password: "secret"})
}

// passwordLines returns the lines of ops and dev in the password file.
func (s *server) passwordLines() (ops, dev string) {
	text, err := os.ReadFile(s.passwords)
	check(s.t, err)
	ops, dev, _ = strings.Cut(string(text), "\n")
	return ops + "\n", dev
}

func hashAsPassword(s *server) string {
	_, dev := s.passwordLines()
	return s.try(mqtttest.Connect{ClientID: "c", Username: "dev", Password: strings.TrimSpace(strings.TrimPrefix(dev, "dev:"))})
}

// removedUser shows what a session queues while the password file lacks its user.
func removedUser(s *server) string {
	s.subscribe("c", "dev", true, "cmd").Disconnect()
	s.publish("cmd", "before")
	ops, dev := s.passwordLines()
	check(s.t, os.WriteFile(s.passwords, []byte(ops), 0o600))
	s.reloads++
	check(s.t, s.reload())
	await(s.t, "the reload", func() bool {
		return s.try(mqtttest.Connect{ClientID: "probe", Username: "dev", Password: "secret"}) == "refused"
	})
	s.publish("cmd", "during")
	check(s.t, os.WriteFile(s.passwords, []byte(ops+dev), 0o600))
	s.reloads++
	check(s.t, s.reload())
	await(s.t, "the reload", func() bool {
		return s.try(mqtttest.Connect{ClientID: "probe", Username: "dev", Password: "secret"}) == "admitted"
	})
	s.publish("cmd", "after")
	return strings.Join(s.wake("c", "dev"), " ")
}

// certificateNames runs a TLS port that takes user names from certificates beside a plain port. On each, a client
// claims to be "eve".
func certificateNames(t *testing.T, programs rig.Programs) {
	dir := t.TempDir()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "bob"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	check(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	put := func(name string, data []byte) string {
		check(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
		return filepath.Join(dir, name)
	}
	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	certFile, keyFile := put("cert", certPEM), put("key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
	acl := put("acl", []byte("topic anonymous\nuser bob\ntopic bob\nuser eve\ntopic eve\n"))
	conf := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
	conf.RootCAs.AppendCertsFromPEM(certPEM)

	names := func(plain, secure string) (list []string) {
		var conn net.Conn
		await(t, "the TLS port", func() bool {
			conn, err = tls.Dial("tcp", "127.0.0.1:"+secure, conf)
			return err == nil
		})
		for i, c := range []*mqtttest.Client{mqtttest.New(t, conn, packet.V5), dialPort(t, plain, packet.V5)} {
			if c.Connect(mqtttest.Connect{ClientID: fmt.Sprint(i), Username: "eve"}).Reason.Failed() {
				return append(list, "refused")
			}
			for _, topic := range []string{"anonymous", "bob", "eve"} {
				if !c.Publish(mqtttest.Message{Topic: topic, QoS: 1}).Failed() {
					list = append(list, topic)
				}
			}
		}
		return list
	}
	plain, secure := freePort(t), freePort(t)
	startMosquitto(t, plain, fmt.Sprintf("acl_file %s\nlistener %s 127.0.0.1\ncafile %s\ncertfile %[3]s\nkeyfile %s\nrequire_certificate true\nuse_identity_as_username true",
		acl, secure, certFile, keyFile))
	equal(t, "mosquitto's users", fmt.Sprint(names(plain, secure)), "[bob eve]")

	plain, secure = freePort(t), freePort(t)
	e := &rig.Site{Dir: t.TempDir(), Programs: programs}
	check(t, e.Prepare())
	check(t, e.WriteEdgeConfig(fmt.Sprintf(`mqtt { listen: "127.0.0.1:%s", plain_listen: "127.0.0.1:%s", js_api_timeout: "1m", allow_anonymous: true, acl_file: %q
		use_identity_as_username: true, tls { ca_file: %q, cert_file: %[4]q, key_file: %q, verify: true, timeout: 60 } }`, secure, plain, acl, certFile, keyFile)))
	check(t, e.StartEdge())
	t.Cleanup(func() { check(t, e.Edge.Stop(rig.StopTimeout)) })
	equal(t, "the edge's users", fmt.Sprint(names(plain, secure)), "[bob refused]")
}
