package broker

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"
)

func TestLoginsOfMQTTOverWebSocket(t *testing.T) {
	const refused = "refused"
	verify := ListenerOptions{TLS: &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert}}
	users := []User{{Name: "app", Password: "p"}, {Name: "viewer", Password: "v"}}
	token, open := ListenerOptions{Token: "web"}, &MQTTLogins{Anonymous: true, Account: "PLANT"}
	for name, c := range map[string]struct {
		server   Options
		mqtt, ws ListenerOptions
		arg      connectArg
		want     string // user@account
	}{
		"open ports keep the account":     {server: Options{MQTTLogins: open}, want: "@PLANT"},
		"token":                           {server: Options{MQTTLogins: open}, ws: token, want: refused},
		"token beside users":              {server: Options{MQTTLogins: open, Users: users}, ws: token, want: refused},
		"token beside guests":             {server: Options{Guests: true, Users: users}, ws: token, want: refused},
		"the token admits":                {server: Options{MQTTLogins: open, Users: users}, ws: token, arg: connectArg{Pass: "web", Token: "web"}, want: "@$G"},
		"a user still logs in":            {server: Options{MQTTLogins: open, Users: users}, ws: token, arg: connectArg{User: "app", Pass: "p"}, want: "app@$G"},
		"the token opens no guarded MQTT": {server: Options{Users: users}, ws: token, arg: connectArg{Pass: "web", Token: "web"}, want: refused},
		"the port's no_auth_user":         {server: Options{Users: users, NoAuthUser: "app"}, ws: ListenerOptions{NoAuthUser: "viewer"}, want: "viewer@$G"},
		"only MQTT verifies":              {server: Options{MQTTLogins: open, Users: users}, mqtt: verify, want: refused},
		"a common name is not anonymous":  {server: Options{MQTTLogins: &MQTTLogins{CommonName: true}}, mqtt: verify, ws: verify, want: refused},
	} {
		o := &c.server
		o.MQTT, o.WebSocket = &c.mqtt, &WebSocketOptions{ListenerOptions: c.ws}
		a, err := newAuth(o)
		if err != nil {
			t.Fatal(err)
		}
		listeners, err := newListeners(o, a)
		if err != nil {
			t.Fatal(err)
		}
		a = listeners[ConnMQTTWS].auth
		id := &identity{arg: &c.arg, kind: ConnMQTTWS, cert: &x509.Certificate{Subject: pkix.Name{CommonName: "dev"}}}
		adm, decided, err := a.mqtt.admit(a, id)
		if !decided {
			adm, err = a.listed(id)
		}
		got := refused
		if err == nil {
			got = "@" + adm.User.account()
		}
		if err == nil && adm.User != nil {
			got = adm.User.Name + got
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
