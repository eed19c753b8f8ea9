package clients;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.CertificateFactory;
import java.sql.DriverManager;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContext;
import org.springframework.core.env.Environment;
import org.springframework.vault.authentication.LifecycleAwareSessionManager;
import org.springframework.vault.authentication.LoginToken;
import org.springframework.vault.authentication.event.AfterLoginTokenRenewedEvent;
import org.springframework.vault.core.VaultTemplate;
import org.springframework.vault.core.lease.SecretLeaseContainer;
import org.springframework.vault.core.lease.event.AfterSecretLeaseRenewedEvent;
import org.springframework.vault.support.VaultCertificateRequest;

/** Uses Spring Cloud Vault as applications do. `ci/clients spring` prepares the mounts, and the configuration of the manual. */
@SpringBootApplication
public class Application {
    public static void main(String[] arguments) throws Exception {
        var builder = new SpringApplicationBuilder(Application.class).bannerMode(Banner.Mode.OFF).properties("logging.level.root=warn");
        try (var context = builder.run(arguments)) {
            checkProperties(context.getEnvironment());
            checkTemplate(context.getBean(VaultTemplate.class), "before");
            checkFailover(context);
            checkTemplate(context.getBean(VaultTemplate.class), "after");
        }
    }

    static void checkProperties(Environment environment) throws Exception {
        expect(environment.getProperty("greeting"), "hello");
        // The secret of the profile wins.
        expect(environment.getProperty("color"), "green");
        logInAtDatabase(environment);
        System.out.println("properties and database account: ok");
    }

    static void checkTemplate(VaultTemplate vault, String name) throws Exception {
        expect(vault.opsForSys().health().isSealed(), false);
        var kv = vault.opsForVersionedKeyValue("secret");
        expect(kv.put(name, Map.of("name", name)).getVersion().getVersion(), 1);
        expect(kv.get(name).getData(), Map.of("name", name));
        expect(kv.get("missing"), null);

        var transit = vault.opsForTransit();
        expect(transit.decrypt("app", transit.encrypt("app", name)), name);

        var request = VaultCertificateRequest.builder().commonName("www.shop.internal").build();
        var certificate = vault.opsForPki().issueCertificate("web", request).getRequiredData().getX509Certificate();
        expect(certificate.getSubjectX500Principal().getName(), "CN=www.shop.internal");
        try (var root = Files.newInputStream(Path.of("root.crt"))) {
            certificate.verify(CertificateFactory.getInstance("X.509").generateCertificate(root).getPublicKey());
        }
        System.out.println("KV, transit and PKI " + name + " the failover: ok");
    }

    static void checkFailover(ApplicationContext context) throws Exception {
        Semaphore tokenRenewals = new Semaphore(0), leaseRenewals = new Semaphore(0);
        var session = context.getBean(LifecycleAwareSessionManager.class);
        session.addAuthenticationListener(event -> tokenRenewals.release(event instanceof AfterLoginTokenRenewedEvent ? 1 : 0));
        var leases = context.getBean(SecretLeaseContainer.class);
        leases.addLeaseListener(event -> leaseRenewals.release(event instanceof AfterSecretLeaseRenewedEvent ? 1 : 0));
        waitForNext(leaseRenewals);
        waitForNext(tokenRenewals);
        var token = (LoginToken) session.getSessionToken();

        System.out.println("kill the leader");
        // The account has the same TTL as the token. PostgreSQL accepts it for some more seconds.
        var oldExpiry = Instant.now().plus(token.getLeaseDuration()).plus(Duration.ofSeconds(5));
        expect(new BufferedReader(new InputStreamReader(System.in)).readLine(), "done");
        waitForNext(tokenRenewals);
        do {
            waitForNext(leaseRenewals);
        } while (Instant.now().isBefore(oldExpiry));
        // After a new login, the account would end with the old token.
        expect(session.getSessionToken().getToken().equals(token.getToken()), true);
        logInAtDatabase(context.getEnvironment());
        System.out.println("renewals across the failover: ok");
    }

    static void logInAtDatabase(Environment environment) throws Exception {
        var username = environment.getRequiredProperty("spring.datasource.username");
        var password = environment.getRequiredProperty("spring.datasource.password");
        try (var connection = DriverManager.getConnection("jdbc:postgresql://127.0.0.1/postgres", username, password)) {
            expect(connection.getMetaData().getUserName().startsWith("v-approle-app-"), true);
        }
    }

    static void waitForNext(Semaphore renewals) throws InterruptedException {
        renewals.drainPermits();
        if (!renewals.tryAcquire(60, TimeUnit.SECONDS)) {
            throw new AssertionError("waited a minute for a renewal");
        }
    }

    static void expect(Object got, Object expected) {
        if (!Objects.equals(got, expected)) {
            throw new AssertionError("got " + got + ", expected " + expected);
        }
    }
}
