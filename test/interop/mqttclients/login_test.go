package mqttclients

import (
	"fmt"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/eclipse/paho.mqtt.golang/packets"
	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/optest"
	"petiole/test/faults/rig"
)

// login is an attempt to connect with a persistent session, and the CONNACK that it must get.
type login struct {
	what, url, id, password string
	want                    byte
}

// try returns the client, which is connected only if the login must succeed.
func (l login) try(t *testing.T) (client mqtt.Client, resumed bool) {
	t.Helper()
	client = mqtt.NewClient(mqtt.NewClientOptions().AddBroker(l.url).SetProtocolVersion(4).SetClientID(l.id).SetCleanSession(false).
		SetUsername("plc").SetPassword(l.password).SetAutoReconnect(false).SetConnectTimeout(patience))
	token := client.Connect().(*mqtt.ConnectToken)
	next(t, token.Done())
	t.Cleanup(func() { client.Disconnect(0) })
	equal(t, "the CONNACK for "+l.what, token.ReturnCode(), l.want)
	return client, token.SessionPresent()
}

// asPLC checks that the login leads to the account of nc with the rights of mayUsePlant, and that a
// second one resumes its session.
func asPLC(t *testing.T, l login, nc *nats.Conn) {
	t.Helper()
	heard, err := nc.SubscribeSync("*.press")
	check(t, err)
	check(t, nc.FlushTimeout(patience))
	client, _ := l.try(t)
	for _, topic := range []string{"office/press", "plant/press"} {
		token := client.Publish(topic, 2, true, "6.2")
		next(t, token.Done())
		check(t, token.Error())
	}
	m, err := heard.NextMsg(patience)
	check(t, err)
	equal(t, "the first subject that a NATS client gets", m.Subject, "plant.press")

	client, resumed := l.try(t)
	equal(t, "Session Present", resumed, true)
	got := make(chan mqtt.Message, 1)
	token := client.Subscribe("plant/#", 1, func(_ mqtt.Client, m mqtt.Message) { got <- m })
	next(t, token.Done())
	equal(t, "the retained message", string(next(t, got).Payload()), "6.2")
}

func mayUsePlant(c *jwt.UserClaims) { c.Pub.Allow.Add("plant.>") }

// bearerJWT logs in at an operator's edge with JWTs as passwords.
func bearerJWT(t *testing.T, programs rig.Programs) {
	op := optest.NewOperator(t)
	sys, plain := op.Account("SYS"), op.Account("PLAIN")
	plant := op.Account("PLANT", func(c *jwt.AccountClaims) {
		c.Limits.JetStreamLimits = jwt.JetStreamLimits{MemoryStorage: -1, DiskStorage: -1, Streams: -1, Consumer: -1}
	})
	e := startEdge(t, programs, false, fmt.Sprintf(
		"operator: %s\nsystem_account: %s\nresolver: MEMORY\nresolver_preload { %[2]s: %s, %s: %s, %s: %s }\nauthorization { timeout: 60 }",
		op.JWT, sys.Key, sys.JWT, plain.Key, plain.JWT, plant.Key, plant.JWT))
	nc, err := nats.Connect(e.EdgeURL(), nats.UserCredentials(plant.User("office").Creds()), nats.Timeout(patience))
	check(t, err)
	defer nc.Close()

	bearer := func(c *jwt.UserClaims) { c.BearerToken = true }
	tcp, ws := e.urls()
	asPLC(t, login{"a bearer JWT", tcp, "press", plant.User("plc", bearer, mayUsePlant).JWT, packets.Accepted}, nc)
	onlyWS := plant.User("panel", bearer, func(c *jwt.UserClaims) { c.AllowedConnectionTypes.Add(jwt.ConnectionTypeMqttWS) }).JWT
	for _, l := range []login{
		{"the permitted connection type", ws, "panel", onlyWS, packets.Accepted},
		{"another connection type", tcp, "panel", onlyWS, packets.ErrRefusedNotAuthorised},
		{"another user's session", ws, "press", onlyWS, packets.ErrRefusedNotAuthorised},
		{"a JWT that needs a signature", tcp, "new", plant.User("signer").JWT, packets.ErrRefusedNotAuthorised},
		{"an expired JWT", tcp, "new", plant.User("late", bearer, optest.Expires(time.Now().Add(-time.Hour))).JWT, packets.ErrRefusedNotAuthorised},
		{"no JWT", tcp, "new", "password", packets.ErrRefusedNotAuthorised},
		{"an account without JetStream", tcp, "new", plain.User("plc", bearer).JWT, packets.ErrRefusedServerUnavailable},
	} {
		l.try(t)
	}
}

// authCallout logs in through a service that knows each client ID's password.
func authCallout(t *testing.T, programs rig.Programs) {
	issuer, issuerKey := optest.Pair(t, nkeys.PrefixByteAccount)
	e := startEdge(t, programs, false, fmt.Sprintf(`
		accounts { AUTH { users: [{ user: auth, password: auth }] }, PLANT { jetstream: enabled, users: [{ user: office, password: office }] } }
		authorization { timeout: 60, auth_callout { issuer: %s, account: AUTH, auth_users: [auth, office] } }`, issuerKey))
	connect := func(user string) *nats.Conn {
		nc, err := nats.Connect(e.EdgeURL(), nats.UserInfo(user, user), nats.Timeout(patience))
		check(t, err)
		t.Cleanup(nc.Close)
		return nc
	}
	answer := func(request string) (string, error) {
		req, err := jwt.DecodeAuthorizationRequestClaims(request)
		if err != nil {
			return "", err
		}
		resp := jwt.NewAuthorizationResponseClaims(req.UserNkey)
		resp.Audience = req.Server.ID
		if client := req.ClientInformation; client.Type != "mqtt" || req.ConnectOptions.Password != "of "+client.MQTT {
			resp.Error = "wrong password for a client of type " + client.Type
			return resp.Encode(issuer)
		}
		user := jwt.NewUserClaims(req.UserNkey)
		user.Name, user.Audience = req.ConnectOptions.Username, "PLANT"
		mayUsePlant(user)
		if resp.Jwt, err = user.Encode(issuer); err != nil {
			return "", err
		}
		return resp.Encode(issuer)
	}
	service := connect("auth")
	_, err := service.Subscribe("$SYS.REQ.USER.AUTH", func(m *nats.Msg) {
		resp, err := answer(string(m.Data))
		if err != nil {
			t.Error(err)
		}
		m.Respond([]byte(resp))
	})
	check(t, err)
	check(t, service.FlushTimeout(patience))

	tcp, ws := e.urls()
	asPLC(t, login{"the right password", tcp, "press", "of press", packets.Accepted}, connect("office"))
	login{"the right password over WebSocket", ws, "panel", "of panel", packets.Accepted}.try(t)
	login{"another client's password", tcp, "oven", "of press", packets.ErrRefusedNotAuthorised}.try(t)
}
