package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestClusterFlags(t *testing.T) {
	for _, tc := range []struct{ flag, text, want string }{ // an empty want means that the value is refused
		{"cluster", "nats://a:4248", "{ {a 4248  u p <nil>} [{old:1  }] [] false}"},
		{"cluster", "nats://:4248", "{ {0.0.0.0 4248  u p <nil>} [{old:1  }] [] false}"},
		{"cluster", "nats://r:s3cret@[::1]:-1", "{ {::1 -1  r s3cret <nil>} [{old:1  }] [] false}"},
		{"cluster", "", ""},
		{"cluster", "nats://", ""},
		{"cluster", "nats://s3cret@a:1", ""},
		{"cluster", "nats://r:s3cret@a:70000", ""},
		{"routes", "nats://r:s3cret@a:1, b", "{ {h 1  u p <nil>} [{a:1 r s3cret} {b:6222  }] [] false}"},
		{"routes", "", "{ {h 1  u p <nil>} [] [] false}"},
		{"routes", "a:70000", ""},
		{"routes", "a:0", ""},
		{"routes", ":6222", ""},
		{"cluster_name", "C", "{C {h 1  u p <nil>} [{old:1  }] [] false}"},
		{"cluster_name", "C 1", ""},
		{"cluster_advertise", "x:2", "{ {h 1 x:2 u p <nil>} [{old:1  }] [] false}"},
		{"no_advertise", "true", "{ {h 1  u p <nil>} [{old:1  }] [] true}"},
	} {
		c := &Config{Cluster: &Cluster{Host: "h", Port: 1, User: "u", Password: "p", Routes: []Route{{Addr: "old:1"}}}}
		var err error
		for _, f := range ClusterFlags {
			if f.Name == tc.flag {
				err = f.Apply(c, tc.text)
			}
		}
		got := ""
		if err == nil {
			got = fmt.Sprint(*c.Cluster)
		}
		if got != tc.want || strings.Contains(fmt.Sprint(err), "s3cret") {
			t.Errorf("--%s %q: %s, %v; want %s", tc.flag, tc.text, got, err, tc.want)
		}
	}
}
