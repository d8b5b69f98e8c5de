package cli

import (
	"slices"
	"strings"
	"testing"

	"petiole/node"
)

func TestArgs(t *testing.T) {
	for line, want := range map[string]string{
		"":                               "",
		"-js":                            "--jetstream",
		"--js":                           "--jetstream",
		"-jetstream":                     "--jetstream",
		"--jetstream":                    "--jetstream",
		"-js=false":                      "--jetstream=false",
		"-sd /data":                      "--store_dir=/data",
		"--sd=/data":                     "--store_dir=/data",
		"-store_dir /data":               "--store_dir=/data",
		"--store_dir /data -js":          "--store_dir=/data --jetstream",
		"-c edge.conf":                   "--config=edge.conf",
		"-config edge.conf":              "--config=edge.conf",
		"--config=edge.conf":             "--config=edge.conf",
		"-p 4333 -a 127.0.0.1":           "--port=4333 --addr=127.0.0.1",
		"-p -1":                          "--port=-1",
		"--net 0.0.0.0":                  "--addr=0.0.0.0",
		"-net 0.0.0.0":                   "--addr=0.0.0.0",
		"-D -V":                          "--debug --trace",
		"-DV":                            "--debug --trace",
		"-TDV":                           "--logtime --debug --trace",
		"-T --logtime_utc":               "--logtime --logtime_utc",
		"-n -js":                         "--name=-js",
		"-v":                             "--version",
		"-version":                       "--version",
		"--version":                      "--version",
		"-t -c x":                        "--test --config=x",
		"-l /log -P /pid":                "--log=/log --pid=/pid",
		"--user a --pass b --auth c":     "--user=a --pass=b --auth=c",
		"status --json -c x":             "status --json --config=x",
		"export ls -json -socket /s":     "export ls --json --socket=/s",
		"-sl reload":                     "--signal=reload",
		"--signal ldm=12":                "--signal=ldm=12",
		"-sl=quit=/run/edge.pid":         "--signal=quit=/run/edge.pid",
		"--tls --tlscert a -tlskey=b":    "--tls --tlscert=a --tlskey=b",
		"__complete --sig":               "__complete --sig",
		"-nonsense":                      "-nonsense",
		"--nonsense=3":                   "--nonsense=3",
		"-Dx":                            "-Dx",
		"- -- -js":                       "- -- -js",
		"-- -sd x":                       "-- -sd x",
		"-c":                             "--config",
		"---js":                          "---js",
		"demo -keep":                     "demo --keep",
		"-a=localhost -port=5 status -h": "--addr=localhost --port=5 status --help",
	} {
		got, err := Args(strings.Fields(line))
		if err != nil || !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%q: got %q, %v, want %q", line, got, err, want)
		}
	}
}

func TestArgsRefusesByName(t *testing.T) {
	for _, line := range []string{"-profile 8223", "--profile=8223", "-s", "-DVV"} {
		_, err := Args(strings.Fields(line))
		if err == nil || node.ExitCode(err) != node.ExitUsage || !strings.Contains(err.Error(), "is not supported yet; ") {
			t.Errorf("%q: got %v", line, err)
		}
	}
}

// TestEveryFlagOfNatsServer checks that every spelling of every nats-server flag is either accepted
// or refused by name. A flag takes a value exactly if it does in nats-server.
func TestEveryFlagOfNatsServer(t *testing.T) {
	const (
		yes = iota // accepted
		no         // refused with an error that names the flag
	)
	for _, f := range []struct {
		spellings string
		value     bool
		want      int
	}{
		{"h help", false, yes},
		{"p port", true, yes},
		{"n name server_name", true, yes},
		{"a addr net", true, yes},
		{"client_advertise", true, yes},
		{"D debug", false, yes},
		{"V trace", false, yes},
		{"DV", false, yes},
		{"VV", false, no},
		{"DVV", false, no},
		{"T logtime", false, yes},
		{"logtime_utc", false, yes},
		{"user", true, yes},
		{"pass", true, yes},
		{"auth", true, yes},
		{"m http_port", true, yes},
		{"ms https_port", true, yes},
		{"c config", true, yes},
		{"t", false, yes},
		{"sl signal", true, yes},
		{"P pid", true, yes},
		{"ports_file_dir", true, yes},
		{"l log", true, yes},
		{"log_size_limit", true, yes},
		{"s syslog", false, no},
		{"r remote_syslog", true, no},
		{"v version", false, yes},
		{"profile", true, no},
		{"routes", true, yes},
		{"cluster cluster_listen", true, yes},
		{"cluster_advertise", true, yes},
		{"no_advertise", false, yes},
		{"connect_retries", true, yes},
		{"cluster_name", true, yes},
		{"help_tls", false, no},
		{"tls", false, yes},
		{"tlsverify", false, yes},
		{"tlscert", true, yes},
		{"tlskey", true, yes},
		{"tlscacert", true, yes},
		{"max_traced_msg_len", true, no},
		{"js jetstream", false, yes},
		{"sd store_dir", true, yes},
	} {
		for name := range strings.FieldsSeq(f.spellings) {
			for _, dash := range []string{"-", "--"} {
				if name == "DV" && dash == "--" {
					continue // not a spelling that users type
				}
				got, err := Args([]string{dash + name, "X"})
				if f.want == no {
					if err == nil || node.ExitCode(err) != node.ExitUsage || !strings.HasPrefix(err.Error(), dash+name+" is not supported yet; ") {
						t.Errorf("%s%s: %q, %v; want it refused by name", dash, name, got, err)
					}
					continue
				}
				if err != nil || len(got) == 0 || !strings.HasPrefix(got[0], "--") {
					t.Errorf("%s%s: %q, %v", dash, name, got, err)
					continue
				}
				if took := strings.HasSuffix(got[0], "=X"); took != f.value {
					t.Errorf("%s%s: %q; takes a value: %t", dash, name, got, took)
				}
				// The root command must define the rewritten flag.
				long, _, _ := strings.Cut(strings.TrimPrefix(got[0], "--"), "=")
				if cmd := Command(Program{}); cmd.Flags().Lookup(long) == nil && cmd.PersistentFlags().Lookup(long) == nil {
					t.Errorf("%s%s becomes --%s, which is no flag", dash, name, long)
				}
			}
		}
	}
}

// TestFlagSpecsAreUnambiguous checks that no spelling belongs to two flags.
func TestFlagSpecsAreUnambiguous(t *testing.T) {
	seen := make(map[string]string)
	for _, s := range flagSpecs {
		for _, name := range append([]string{s.long}, s.other...) {
			if other, dup := seen[name]; dup {
				t.Errorf("%s is a spelling of both %s and %s", name, other, s.long)
			}
			seen[name] = s.long
		}
	}
}
