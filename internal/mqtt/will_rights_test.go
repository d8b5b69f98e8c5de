package mqtt

import (
	"testing"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/access/mosquitto"
	"petiole/internal/nats/broker"
)

// Anonymous clients, tokens and nkeys all lack a user name.
func TestWillsOfNamelessLogins(t *testing.T) {
	acl, _ := mosquitto.ParseACL([]byte("topic will"))
	nkey, apart := []broker.User{{NKey: "UKEY"}}, &broker.MQTTLogins{Anonymous: true, Account: "A"}
	for name, c := range map[string]struct {
		set           broker.Settings
		account, user string
		want          bool
	}{
		"anonymous beside an nkey": {broker.Settings{Users: nkey, MQTTLogins: apart}, "A", "", true},
		"anonymous, moved":         {broker.Settings{Users: nkey, MQTTLogins: apart}, broker.GlobalAccount, "", false},
		"token beside anonymous":   {broker.Settings{AuthToken: "t", MQTTLogins: apart}, broker.GlobalAccount, "", true},
		"nkey under a list":        {broker.Settings{Users: nkey, MQTTLogins: &broker.MQTTLogins{ACL: acl}}, broker.GlobalAccount, "UKEY", true},
	} {
		c.set.AuthRequired = true
		if got := newLogins(c.set, nil).allowWill(c.account, willAuthor{user: c.user}, "will"); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestWillsAndQueuesFindTheSameUser(t *testing.T) {
	ws := &broker.WebSocketOptions{User: "u", Password: "p"}
	listed, others := []broker.User{{Name: "u", Password: "p"}}, []broker.User{{Name: "v", Password: "p"}}
	only := func(kind string) []broker.User { return []broker.User{{Name: "u", ConnTypes: []string{kind}}} }
	acl, _ := mosquitto.ParseACL([]byte("pattern #"))
	certs, certsWithACL := &broker.MQTTLogins{CommonName: true}, &broker.MQTTLogins{CommonName: true, ACL: acl}
	for name, c := range map[string]struct {
		o       broker.Options
		account string
		want    bool
	}{
		"of WebSocket":                      {broker.Options{WebSocket: ws}, broker.GlobalAccount, true},
		"of WebSocket, beside certificates": {broker.Options{WebSocket: ws, MQTTLogins: &broker.MQTTLogins{CommonName: true, Account: "A"}}, broker.GlobalAccount, true},
		"of WebSocket, but MQTT has logins": {broker.Options{WebSocket: ws, MQTT: &broker.ListenerOptions{Token: "t"}}, broker.GlobalAccount, false},
		"of the port":                       {broker.Options{MQTT: &ws.ListenerOptions}, broker.GlobalAccount, true},
		"listed":                            {broker.Options{Users: listed}, broker.GlobalAccount, true},
		"listed, but the port has a login":  {broker.Options{Users: listed, MQTT: &broker.ListenerOptions{User: "v"}}, broker.GlobalAccount, false},
		"of a certificate":                  {broker.Options{MQTTLogins: certs}, broker.GlobalAccount, true},
		"of a certificate, removed":         {broker.Options{Users: others, MQTTLogins: certs}, broker.GlobalAccount, false},
		"of a certificate, under a list":    {broker.Options{Users: others, MQTTLogins: certsWithACL}, broker.GlobalAccount, true},
		"for MQTT over WebSocket only":      {broker.Options{Users: only(broker.ConnMQTTWS)}, broker.GlobalAccount, true},
		"for NATS only":                     {broker.Options{Users: only(broker.ConnStandard)}, broker.GlobalAccount, false},
		"moved":                             {broker.Options{Users: listed}, "A", false},
		"removed with all logins":           {broker.Options{}, "A", false},
	} {
		l := newLogins(broker.Settings{Options: c.o, AuthRequired: len(c.o.Users) > 0}, nil)
		access := l.access(c.account, &mqttsession.Session{Owner: "u"})(&mqttsession.Subscription{Filter: "a", Subjects: []string{"a"}})
		if will, queues := l.allowWill(c.account, willAuthor{user: "u"}, "a"), !access.Equal(guard.NoAccess); will != c.want || queues != c.want {
			t.Errorf("a user %s: will %t, queue %t", name, will, queues)
		}
	}
}
