package logins

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/fleetfile"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/logins"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/storetest"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

// settle is the simulated time in which a plan reaches a shop, and the shop's answer the hub.
const settle = 10 * time.Second

const (
	consent  = "link { clients: true }\n"
	mqttPort = "mqtt { host: 0.0.0.0, port: 1883 }\n"
	sales    = `exports: [{ subjects: ["pos.>"], to: SALES, prefix: "{name}" }]`
)

// chain is a hub with the secrets jan, feb and mar.
type chain struct {
	*scenario.Site
	hub *scenario.Machine
	dir string // has the fleet file and the folder secrets
}

func run(t *testing.T, script func(*chain)) { runWith(t, []string{"hub"}, script) }

func runWith(t *testing.T, nodes []string, script func(*chain)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		c := &chain{Site: s, hub: s.Hubs("", nodes...)[0], dir: s.T.TempDir()}
		c.Must("make the folder", os.Mkdir(filepath.Join(c.dir, "secrets"), 0o700))
		for _, name := range []string{"jan", "feb", "mar"} {
			c.saveSecret(name, keyOf(name))
		}
		time.Sleep(settle)
		script(c)
	})
}

func keyOf(name string) string { return strings.Repeat(name, 12) }

func (c *chain) saveSecret(name, text string) {
	c.Must("save "+name, os.WriteFile(filepath.Join(c.dir, "secrets", name), []byte(text+"\n"), 0o600))
}

func password(secret, shop, user string) string {
	s, _ := logins.ParseSecret(keyOf(secret)) // the key is valid
	return s.Password(shop, user)
}

// till returns the line of the user till.
func till(passwords string) string {
	return fmt.Sprintf(`{ user: till, passwords: [%s], permissions { publish: "pos.>", subscribe: "_INBOX.>" } }`, passwords)
}

// everyShop returns a group that gives all edges these users.
func everyShop(users ...string) string {
	return fmt.Sprintf(`{ edges: ["*"], %s, clients { users: [%s] } }`, sales, strings.Join(users, "\n"))
}

// try does what `hub fleet apply` does.
func (c *chain) try(groups string, flags ...string) (r planning.FleetResult, _ error) {
	c.T.Helper()
	path := filepath.Join(c.dir, "fleet.conf")
	c.Must("save the fleet file", os.WriteFile(path, []byte("secrets: secrets\ngroups: [\n"+groups+"\n]\n"), 0o600))
	file, _, err := fleetfile.Read(path)
	c.Must("read the fleet file", err)
	req := planning.FleetRequest{File: file}
	for _, flag := range flags {
		*map[string]*bool{"--yes": &req.Yes, "--force": &req.Force, "--skip-unready": &req.SkipUnready}[flag] = true
	}
	err = c.hub.Do(planning.FleetApplyCommand, req, &r)
	time.Sleep(settle)
	return r, err
}

func (c *chain) apply(groups string, flags ...string) planning.FleetResult {
	c.T.Helper()
	r, err := c.try(groups, flags...)
	if err != nil || !r.Done {
		c.T.Fatalf("apply: %+v, %v", r, err)
	}
	return r
}

// wantRefusal checks that a file needs a flag, and that the answer has a text.
func (c *chain) wantRefusal(groups, flag, text string) {
	c.T.Helper()
	r, err := c.try(groups)
	c.Must("apply", err)
	if r.Done || strings.Join(r.Needs, " ") != flag || !strings.Contains(fmt.Sprint(r.Refusals, r.RiskyChanges), text) {
		c.T.Fatalf("got %+v, want it to need %s, and to say %q", r, flag, text)
	}
}

// open starts a shop's edge, and joins it.
func (c *chain) open(name, settings string) *scenario.Machine {
	c.T.Helper()
	m := c.Edge(settings, name)
	c.join(m, name)
	return m
}

func (c *chain) join(m *scenario.Machine, name string) {
	c.T.Helper()
	token, err := c.hub.Invite(name, registry.Rights{})
	c.Must("invite "+name, err)
	c.Must("join as "+name, m.Join(token))
	time.Sleep(settle)
}

type dialed struct{ *scenario.Socket }

func (d dialed) Dial(_, _ string) (net.Conn, error) { return d.Socket, nil }

// login returns a client that never reconnects.
func (c *chain) login(m *scenario.Machine, user, password string) (*nats.Conn, error) {
	return c.dial(m, "nats", nats.DefaultPort, nats.UserInfo(user, password))
}

func (c *chain) dial(m *scenario.Machine, scheme string, port int, options ...nats.Option) (*nats.Conn, error) {
	c.T.Helper()
	socket, err := m.Dial(port)
	c.Must("dial "+m.Name, err)
	nc, err := nats.Connect(fmt.Sprintf("%s://%s:%d", scheme, m.Name, port), append(options,
		nats.SetCustomDialer(dialed{socket}), nats.SkipHostLookup(), nats.NoReconnect(), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))...)
	if err != nil {
		_ = socket.Close()
	}
	return nc, err
}

// stay returns a till that stays connected.
func (c *chain) stay(m *scenario.Machine, password string) *nats.Conn {
	c.T.Helper()
	nc, err := c.login(m, "till", password)
	c.Must("log in at "+m.Name, err)
	time.Sleep(settle)
	return nc
}

func sell(nc *nats.Conn) error {
	js, err := nc.JetStream()
	if err == nil {
		_, err = js.Publish("pos.sale", nil)
	}
	return err
}

// wantSale checks whether a new client of the user till can sell with a password.
func (c *chain) wantSale(want bool, m *scenario.Machine, password string) {
	c.T.Helper()
	nc, err := c.login(m, "till", password)
	if err == nil {
		err = sell(nc)
		nc.Close()
	}
	if (err == nil) != want {
		c.T.Fatalf("a sale at %s: got %v, want it to succeed: %v", m.Name, err, want)
	}
	time.Sleep(settle)
}

// device returns an MQTT client with a persistent session, and its CONNACK.
func (c *chain) device(m *scenario.Machine, user, password string) (*mqtttest.Client, mqtttest.Packet) {
	c.T.Helper()
	return c.deviceWithID(m, "id-"+user, user, password)
}

func (c *chain) deviceWithID(m *scenario.Machine, id, user, password string) (*mqtttest.Client, mqtttest.Packet) {
	c.T.Helper()
	socket, err := m.Dial(1883)
	c.Must("dial "+m.Name, err)
	client := mqtttest.New(c.T, socket, packet.V5)
	return client, client.Connect(mqtttest.Connect{
		ClientID: id, Username: user, Password: password, Resume: true, Properties: mqtttest.Int(packet.SessionExpiry, 86400),
	})
}

// wantAlarms checks the codes with which the hub's check fails after a while.
func (c *chain) wantAlarms(want string) {
	c.T.Helper()
	time.Sleep(2 * time.Minute)
	st, err := c.hub.Status()
	c.Must("status", err)
	var codes []string
	for _, t := range st.Troubles() {
		codes = append(codes, string(t.Code))
	}
	if strings.Join(codes, " ") != want {
		c.T.Fatalf("the hub reports %v, want %q", st.Troubles(), want)
	}
}

// answer returns the JSON of an admin command.
func (c *chain) answer(m *scenario.Machine, command string, request any) string {
	c.T.Helper()
	var raw json.RawMessage
	c.Must(command, m.Do(command, request, &raw))
	return string(raw)
}

// wantUsage checks what `hub edges show` says about the clients of the only edge.
func (c *chain) wantUsage(want string) {
	c.T.Helper()
	r, err := c.hub.Edges()
	c.Must("edges", err)
	if got := strings.Join(r.Edges[0].Logins.Lines(), "\n"); got != want {
		c.T.Fatalf("the hub shows %q, want %q", got, want)
	}
}

// certificate returns a block `tls` with a new certificate for a host, and the settings of a client that trusts it.
func (c *chain) certificate(host string) (block string, trust *tls.Config) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	c.Must("make a key", err)
	template := &x509.Certificate{DNSNames: []string{host}, NotBefore: time.Now(), NotAfter: time.Now().AddDate(1, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	c.Must("sign", err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	c.Must("encode the key", err)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	path := filepath.Join(c.dir, host+".pem")
	c.Must("save", os.WriteFile(path, text, 0o600))
	trust = &tls.Config{ServerName: host, RootCAs: x509.NewCertPool()}
	trust.RootCAs.AppendCertsFromPEM(text)
	return fmt.Sprintf("tls { cert_file: %q, key_file: %[1]q }", path), trust
}
