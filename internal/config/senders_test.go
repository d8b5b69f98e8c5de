package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestSenderSettings(t *testing.T) {
	for text, want := range map[string]string{
		`port: 4222`: "false {0 map[]}",
		`sender_headers: true, publish_limits { default: "20KB/s", users { till3: "2KB/s", kepware: none } }`: "true {20000 map[kepware:0 till3:2000]}",
		`publish_limits { users { "CN=Press 7": "100B/s" } }`:                                                 "false {0 map[CN=Press 7:100]}",
		`publish_limits { default: 20000 }`:                                                                   "bits or bytes",
		`publish_limits { users { a: "0KB/s" } }`:                                                             `write "none"`,
		`publish_limits { users: [a] }`:                                                                       "a block such as",
	} {
		for _, program := range []Program{Edge, Hub} {
			c, err := Load(fileWith(t, text), program)
			got := fmt.Sprint(err)
			if err == nil {
				got = fmt.Sprint(c.SenderHeaders, c.PublishLimits)
			}
			if !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %s", text, got, want)
			}
		}
	}
}
