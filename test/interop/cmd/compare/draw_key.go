package main

// bucket adds a step that creates a key-value bucket with random settings.
func (a *author) bucket() {
	b := object{"history": 1 + a.IntN(4), "memory": a.chance(50) && !a.about("restart")}
	if b["memory"] == false {
		a.maybe(b, 30, "max_bytes", 600) // nats-server counts the bytes of memory streams differently
	}
	a.maybe(b, 33, "max_value_size", 20)
	a.maybe(b, 50, "marker_ttl", 3600*second)
	a.add("bucket", b)
}

// key adds a step that operates on one or several keys of the key-value bucket.
func (a *author) key() {
	a.published++
	k := object{
		"do":  one(a, "put", "put", "put", "create", "update", "delete", "purge", "get", "get", "history", "keys", "watch", "watch", "purge-deletes"),
		"key": one(a, "a", "b.c", "b.d", "x.y.z", "k1", "k2"),
	}
	revision := a.IntN(a.published + 1)
	switch k["do"] {
	case "put":
		k["size"] = a.IntN(25)
	case "create":
		k["size"] = a.IntN(25)
		a.maybe(k, 25, "ttl", 3600*second)
	case "update":
		k["size"], k["revision"] = a.IntN(25), revision
	case "delete", "get":
		a.maybe(k, 33, "revision", revision)
	case "purge":
		a.maybe(k, 25, "ttl", 3600*second)
	case "keys", "purge-deletes":
		delete(k, "key")
	case "watch":
		k["key"] = one(a, "a", "b.*", ">", "x.>", "*")
		a.maybe(k, 33, "ignore_deletes", true)
		a.maybe(k, 33, "meta_only", true)
		a.maybe(k, 33, "history", true)
		a.maybe(k, 33, "revision", revision)
	}
	a.add("key", k)
}
