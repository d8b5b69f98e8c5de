package mqtt

import (
	"testing"

	"petiole/internal/broker"
	"petiole/internal/mqtt/mosquitto"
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
		"anonymous beside an nkey": {broker.Settings{Options: broker.Options{Users: nkey, MQTTLogins: apart}}, "A", "", true},
		"anonymous, moved":         {broker.Settings{Options: broker.Options{Users: nkey, MQTTLogins: apart}}, broker.GlobalAccount, "", false},
		"token beside anonymous":   {broker.Settings{Options: broker.Options{AuthToken: "t", MQTTLogins: apart}}, broker.GlobalAccount, "", true},
		"nkey under a list":        {broker.Settings{Options: broker.Options{Users: nkey, MQTTLogins: &broker.MQTTLogins{ACL: acl}}}, broker.GlobalAccount, "UKEY", true},
	} {
		c.set.AuthRequired = true
		if got := configAllows(c.set, c.account, c.user, "will", "will"); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
