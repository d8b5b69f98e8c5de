package accounts

// Global is the default account.
const Global = "$G"

// Label returns a stream's display name, ACCOUNT/STREAM. It omits the account if that is [Global]
// or empty.
func Label(account, stream string) string {
	if account == "" || account == Global {
		return stream
	}
	return account + "/" + stream
}

// Short returns "" for the global account, as reports and plans write it, and any other name unchanged.
func Short(account string) string {
	if account == Global {
		return ""
	}
	return account
}
