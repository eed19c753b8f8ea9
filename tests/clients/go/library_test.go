// Uses Vault's Go library as applications do. `ci/clients go` prepares the mounts and the environment.
package library

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/vault/api"
	"github.com/hashicorp/vault/api/auth/approle"
	"github.com/hashicorp/vault/api/auth/userpass"
)

type fields = map[string]any

func TestStatus(t *testing.T) {
	sys := newRootClient().Sys()
	health := must(sys.Health())
	equal(t, []bool{health.Initialized, health.Sealed, health.Standby}, []bool{true, false, false})
	equal(t, must(sys.SealStatus()).T, 1)
	equal(t, must(sys.Leader()).IsSelf, true)
	equal(t, must(sys.ListMounts())["secret/"].Options["version"], "2")
}

func TestUserpassLoginAndLogout(t *testing.T) {
	root := newRootClient()
	check(root.Sys().EnableAuthWithOptions("userpass", &api.EnableAuthOptions{Type: "userpass"}))
	must(root.Logical().Write("auth/userpass/users/ann", fields{"password": "right", "token_policies": "app"}))
	client, _ := logIn(t, must(userpass.NewUserpassAuth("ann", &userpass.Password{FromString: "right"})))
	equal(t, must(must(client.Auth().Token().LookupSelf()).TokenPolicies()), []string{"app", "default"})
	check(client.Auth().Token().RevokeSelf(""))
	_, err := client.Auth().Token().LookupSelf()
	equal(t, status(err), 403)
}

func TestWrappedSecretIDWorksOnce(t *testing.T) {
	root := newRootClient()
	root.SetWrappingLookupFunc(func(string, string) string { return "1m" })
	wrapped := &approle.SecretID{FromString: must(root.Logical().Write("auth/approle/role/app/secret-id", nil)).WrapInfo.Token}
	method := must(approle.NewAppRoleAuth(os.Getenv("ROLE_ID"), wrapped, approle.WithWrappingToken()))
	client, login := logIn(t, method)
	equal(t, login.Auth.Policies, []string{"app", "default"})
	_, err := client.Auth().Login(t.Context(), method)
	equal(t, status(err), 400)
}

func TestKV1(t *testing.T) {
	check(newRootClient().Sys().Mount("kv1", &api.MountInput{Type: "kv"}))
	client, _ := logInAsApplication(t)
	kv, ctx := client.KVv1("kv1"), t.Context()
	check(kv.Put(ctx, "app", fields{"a": "1"}))
	equal(t, must(kv.Get(ctx, "app")).Data, fields{"a": "1"})
	check(kv.Delete(ctx, "app"))
	_, err := kv.Get(ctx, "app")
	equal(t, errors.Is(err, api.ErrSecretNotFound), true)
}

func TestKV2(t *testing.T) {
	client, _ := logInAsApplication(t)
	kv, ctx := client.KVv2("secret"), t.Context()
	equal(t, must(kv.Put(ctx, "app", fields{"a": "1"}, api.WithCheckAndSet(0))).VersionMetadata.Version, 1)
	_, err := kv.Put(ctx, "app", fields{"a": "2"}, api.WithCheckAndSet(0))
	equal(t, status(err), 400)
	must(kv.Patch(ctx, "app", fields{"b": "2"}))
	equal(t, must(kv.Get(ctx, "app")).Data, fields{"a": "1", "b": "2"})
	check(kv.Delete(ctx, "app"))
	equal(t, must(kv.Get(ctx, "app")).VersionMetadata.DeletionTime.IsZero(), false)
	check(kv.Undelete(ctx, "app", []int{2}))
	equal(t, must(kv.Rollback(ctx, "app", 1)).VersionMetadata.Version, 3)
	equal(t, must(kv.Get(ctx, "app")).Data, fields{"a": "1"})
	check(kv.PatchMetadata(ctx, "app", api.KVMetadataPatchInput{CustomMetadata: fields{"owner": "shop"}}))
	equal(t, must(kv.GetMetadata(ctx, "app")).CustomMetadata, fields{"owner": "shop"})
	equal(t, must(client.Logical().List("secret/metadata")).Data["keys"], any([]any{"app"}))
	_, err = kv.Get(ctx, "forbidden")
	equal(t, status(err), 403)
}

func TestCertificate(t *testing.T) {
	client, _ := logInAsApplication(t)
	issued := must(client.Logical().Write("pki/issue/web", fields{"common_name": "www.shop.internal"})).Data
	pair := must(tls.X509KeyPair([]byte(issued["certificate"].(string)), []byte(issued["private_key"].(string))))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile("root.crt")))
	must(pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "www.shop.internal"}))
}

// This test is the last one, because it leaves only two nodes.
func TestFailover(t *testing.T) {
	client, login := logInAsApplication(t)
	account := must(client.Logical().Read("database/creds/app"))
	firstExpiry := time.Now().Add(time.Duration(account.LeaseDuration) * time.Second)
	watchers := []*api.LifetimeWatcher{watch(t, client, login), watch(t, client, account)}
	for _, watcher := range watchers {
		waitForRenewal(t, watcher, time.Time{})
	}

	// Writes go on during the failover. Some may fail, but none that succeeded may be lost.
	kv, written, failures := client.KVv2("secret"), []string{}, 0
	must(kv.Put(t.Context(), "before", fields{"name": "before"}))
	for elected := failOver(); len(elected) == 0; time.Sleep(20 * time.Millisecond) {
		name := fmt.Sprint("during-", len(written)+failures)
		if _, err := kv.Put(t.Context(), name, fields{"name": name}); err != nil {
			t.Log(err)
			failures++
		} else {
			written = append(written, name)
		}
	}
	t.Logf("%d writes succeeded during the failover, and %d failed", len(written), failures)
	must(kv.Put(t.Context(), "after", fields{"name": "after"}))
	for _, name := range append(written, "before", "after") {
		equal(t, must(kv.Get(t.Context(), name)).Data, fields{"name": name})
	}

	// Only renewals at the new leader can keep the token and the account until then.
	for _, watcher := range watchers {
		waitForRenewal(t, watcher, firstExpiry)
	}
	equal(t, must(logInAtDatabase(account)), account.Data["username"].(string))
	check(client.Sys().Revoke(account.LeaseID))
	refusal, _ := logInAtDatabase(account)
	equal(t, strings.Contains(refusal, "password authentication failed"), true)

	// A new client has a new connection, which goes to the standby.
	client, _ = logInAsApplication(t)
	equal(t, must(client.Sys().Leader()).IsSelf, false)
	must(client.KVv2("secret").Put(t.Context(), "standby", fields{"a": "1"}))
	equal(t, must(client.KVv2("secret").Get(t.Context(), "standby")).Data, fields{"a": "1"})
}

// Asks the suite to kill the leader. The channel gets a value when another node leads.
func failOver() chan string {
	fmt.Println("kill the leader")
	elected := make(chan string, 1)
	go func() { elected <- must(bufio.NewReader(os.Stdin).ReadString('\n')) }()
	return elected
}

func newRootClient() *api.Client {
	return must(api.NewClient(api.DefaultConfig()))
}

func logInAsApplication(t *testing.T) (*api.Client, *api.Secret) {
	return logIn(t, must(approle.NewAppRoleAuth(os.Getenv("ROLE_ID"), &approle.SecretID{FromEnv: "SECRET_ID"})))
}

func logIn(t *testing.T, method api.AuthMethod) (*api.Client, *api.Secret) {
	client := newRootClient()
	client.ClearToken()
	return client, must(client.Auth().Login(t.Context(), method))
}

// Returns the name of the session's user, or PostgreSQL's error.
func logInAtDatabase(account *api.Secret) (string, error) {
	psql := exec.Command("psql", "-h", "127.0.0.1", "-U", account.Data["username"].(string), "-Atc", "SELECT current_user", "postgres")
	psql.Env = append(os.Environ(), "PGPASSWORD="+account.Data["password"].(string))
	output, err := psql.CombinedOutput()
	return strings.TrimSpace(string(output)), err
}

func watch(t *testing.T, client *api.Client, secret *api.Secret) *api.LifetimeWatcher {
	watcher := must(client.NewLifetimeWatcher(&api.LifetimeWatcherInput{Secret: secret}))
	go watcher.Start()
	t.Cleanup(watcher.Stop)
	return watcher
}

func waitForRenewal(t *testing.T, watcher *api.LifetimeWatcher, after time.Time) {
	for {
		select {
		case renewal := <-watcher.RenewCh():
			if renewal.RenewedAt.After(after) {
				return
			}
		case err := <-watcher.DoneCh():
			t.Fatalf("the watcher has stopped its renewals: %v", err)
		}
	}
}

// Returns 0 if the error is not an answer of the server.
func status(err error) int {
	if response, ok := errors.AsType[*api.ResponseError](err); ok {
		return response.StatusCode
	}
	return 0
}

func equal[T any](t *testing.T, got, expected T) {
	t.Helper()
	if !reflect.DeepEqual(got, expected) {
		t.Fatalf("got %v, expected %v", got, expected)
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
