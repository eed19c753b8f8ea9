// Ranks the sections of mdBook's search index by BM25. mdBook's own search splits words only at spaces and hyphens, so it misses
// the parts of paths, field names and pasted errors. It also ignores word order.
(() => {
    const BACKGROUND = /^(reference\/|docs\/(architecture|library|performance|protocol|security\/known-faults|simulation(-reference)?)\.)/;
    const RELEASE_NOTES = /upgrade\.html#(to-cluster-version|.*-in-\d+$)/;
    // What clients print around every error, and what people add to every question.
    const BOILERPLATE = /error making api request|url: \w+ \S+|code:( [45]00)?|errors:|\d+ errors? occurred|(not|n't) work(ing)?\b/gi;
    // Addresses, UUIDs and times in a pasted error would match unrelated examples.
    const VALUES = /\b\d+(\.\d+){3}(:\d+)?|\b[0-9a-f]{8}-[0-9a-f-]{27}|\b\d{4}-\d\d-\d\dT\S+/gi;
    // Nearly every question names the product, and so does every command.
    const FILLER = new Set(`hashicorp vault holdfast a an and are as at be by can do does for from how i if in is it its me my of on or
        please possible s t that the there this to using via was way what when why with you your`.split(/\s+/));
    // Rare in a manual, but part of most questions.
    const VAGUE = `error fail unable cannot could not no found always still after all only get use issue problem able about although any
        anymore back because being between but correctly did even ever example give has have inside instead into just keep like make need
        new one other our over own properly return same say seem should so some specific specify support than their them through too try
        under want we were where which while will without work would another every everything since`;
    // A question that names one of these is rarely answered by a section that does not.
    const FEATURES = `acme agent approle audit aws azure cubbyhole database docker gcp github helm jwt kubernetes kv ldap mfa mysql oidc pki
        policy postgres snapshot ssh totp transit ui unseal userpass`;
    const SPELLINGS = [
        [/&(\w+|#\d+);/g, " "], [/\b(log|sign) in\b/g, "login"], [/\bcan't/g, "cannot"], [/n't\b/g, " not"], [/\bkv-?v?([12])\b/g, "kv v$1"],
        [/\b(auto)(unseal|auth|join)/g, "$1 $2"], [/\b(role|secret)id/g, "$1 id"], [/\bset up\b/g, "setup"],
        [/\bre-(?=[a-z])/g, "re"], [/\bapp[ -]role/g, "approle"], [/\bkey[ /-]value\b|\bk\/v\b/g, "kv"], [/\blog(ging|ged) in\b/g, "login"],
        [/\b(look|back) up\b/g, "$1up"], [/\buser name/g, "username"], [/\bhost name/g, "hostname"], [/\bactive directory/g, "$& ad"],
        [/\b(initiali|authori)s/g, "$1z"], [/\bnon-?interactive\w*/g, "without prompt"], [/\breadonly\b/g, "read only"],
        [/\bclusterrole/g, "cluster role "],
        // The stemmer would merge this word with "authenticate".
        [/\bauthenticator\b/g, "totp"],
    ];
    const SYNONYMS = [
        "auth authenticate login", "cert certificate", "config configuration", "creds credentials", "db database", "k8s kubernetes",
        "postgres postgresql psql", "ui console gui", "tls ssl https", "env environment", "init initialize", "backup snapshot",
        "delete remove purge", "create generate add", "read get fetch retrieve view show", "update change edit modify",
        "ttl expiry expiration lifetime duration", "renew extend refresh", "multiple several", "backend engine mount", "max maximum",
        "folder directory", "restrict limit", "assign attach", "node peer member", "restart reboot", "auto automatic automate",
        "docker container", "wildcard glob", "increase raise", "verify validate check",
        "copy clone", "priority precedence", "latest newest", "alert alarm notify notification",
        "revoke revocation", "lost lose forgot forget", "rotate regenerate", "balancer lb elb alb nlb haproxy",
        "add append", "batch bulk", "recover undelete restore", "openapi swagger", "usage consumption", "disable unmount deactivate",
        "never unlimited infinite forever permanent indefinite", "previous older old history", "custom choose specify", "allow grant permit",
        "permission capability privilege", "denied forbidden unauthorized", "policy acl", "standby follower", "leader master", "gcp google",
        "jwt oidc", "mfa 2fa", "pgp gpg", "kms awskms gcpckms", "plaintext cleartext unhashed", "number integer numeric", "number count",
        "api curl rest", "script bash shell programmatically", "slow latency hang", "size large big", "folder subfolder subpath",
        "list enumerate", "search find", "rename move", "expire expiry", "import upload", "save download", "pki ca",
        "kubernetes eks gke aks openshift", "versus vs difference", "app application", "admin administrator", "var variable",
    ];
    const WEIGHT = {
        title: 4, chapter: 1.5, synonym: 0.7, prefix: 0.5, vague: 0.5, pair: 0.3, background: 0.6, repeatedPage: 0.85, quotedTitle: 1.5,
        otherFeature: 0.7, titleCoverage: 0.3, typo: 0.8, indexTerm: 2,
    };
    // BM25's k1 and b.
    const SATURATION = 1.2;
    const LENGTH_PENALTY = 0.6;
    // In a text this small, an everyday word can be as rare as a technical term. This count is added to every word's sections.
    const SMOOTHING = 15;
    // Shorter words are too often one edit away from an unrelated word.
    const MIN_TYPO_LENGTH = 6;

    const stems = new Map();
    function stem(word) {
        if (!stems.has(word)) stems.set(word, elasticlunr.stemmer(word));
        return stems.get(word);
    }

    function words(text) {
        const plain = SPELLINGS.reduce((result, [pattern, usual]) => result.replace(pattern, usual), text.toLowerCase());
        return (plain.match(/[a-z0-9]+/g) ?? []).filter(word => !FILLER.has(word)).map(stem);
    }

    const pairs = terms => terms.slice(1).map((term, i) => `${terms[i]} ${term}`);

    // Maps each word and each pair of adjacent words to its weighted frequency in each section.
    function buildIndex(sections) {
        const index = new Map();
        const bodies = sections.map(section => words(section.body));
        const averageLength = bodies.reduce((sum, body) => sum + body.length, 0) / bodies.length;
        sections.forEach((section, i) => {
            const add = (terms, weight) => {
                for (const term of [...terms, ...pairs(terms)]) {
                    if (!index.has(term)) index.set(term, new Map());
                    index.get(term).set(section, (index.get(term).get(section) ?? 0) + weight);
                }
            };
            add(words(section.title), WEIGHT.title);
            add(words(window.indexTerms[window.search.doc_urls[section.id]] ?? ""), WEIGHT.indexTerm);
            add(words(section.breadcrumbs.split("»").slice(0, -1).join(" ")), WEIGHT.chapter);
            add(bodies[i], 1 / (1 - LENGTH_PENALTY + (LENGTH_PENALTY * bodies[i].length) / averageLength));
        });
        return index;
    }

    let sections, index, vocabulary, synonyms, vague, features;

    function prepare(documents) {
        sections = Object.values(documents);
        index = buildIndex(sections);
        vocabulary = [...index.keys()].filter(term => !term.includes(" "));
        synonyms = SYNONYMS.map(words);
        vague = new Set(words(VAGUE));
        features = new Set(words(FEATURES));
    }

    const synonymsOf = word => synonyms.filter(group => group.includes(word)).flat();
    const isKnown = word => index.has(word) || vague.has(word) || synonymsOf(word).length > 0;

    // Whether one letter was added, dropped, replaced, or swapped with the next.
    function isOneEditApart(a, b) {
        let i = 0;
        while (i < a.length && a[i] === b[i]) i++;
        const restMatches = (skipA, skipB) => a.slice(i + skipA) === b.slice(i + skipB);
        return restMatches(1, 0) || restMatches(0, 1) || restMatches(1, 1) || (a[i] === b[i + 1] && a[i + 1] === b[i] && restMatches(2, 2));
    }

    // Splits an unknown word such as "healthcheck", if the manual has its halves side by side.
    function splitCompound(word) {
        if (isKnown(stem(word))) return word;
        const splits = [...word].map((_, i) => [word.slice(0, i), word.slice(i)]);
        return splits.find(halves => index.has(halves.map(stem).join(" ")))?.join(" ") ?? word;
    }

    // Returns the terms that may stand for a word, with their weights. The last word of a query may be incomplete.
    function variants(word, isLast) {
        const candidates = isKnown(word) ? [] : vocabulary;
        const weight = vague.has(word) ? WEIGHT.vague : 1;
        return [
            [word, weight],
            ...synonymsOf(word).map(term => [term, weight * WEIGHT.synonym]),
            ...candidates.filter(term => isLast && term.startsWith(word)).map(term => [term, WEIGHT.prefix]),
            ...candidates.filter(term => word.length >= MIN_TYPO_LENGTH && isOneEditApart(word, term)).map(term => [term, WEIGHT.typo]),
        ];
    }

    // Prefers sections that mention the query's features, and those whose heading says little else than the query.
    function weighTopics(scores, terms) {
        const groups = terms.map(term => [term, ...synonymsOf(term)]);
        const asked = new Set(groups.flat());
        const askedFeatures = groups.filter(group => group.some(term => features.has(term)));
        for (const [section, score] of scores) {
            const mentions = group => group.some(term => index.get(term)?.has(section));
            const title = words(section.title);
            const coverage = title.filter(term => asked.has(term)).length / (title.length + 1);
            const isOtherFeature = askedFeatures.length > 0 && !askedFeatures.some(mentions);
            scores.set(section, score * (1 + WEIGHT.titleCoverage * coverage) * (isOtherFeature ? WEIGHT.otherFeature : 1));
        }
    }

    // Adds to each section's score that of its best variant. A rare synonym counts no more than the word that was typed.
    function addScores(scores, alternatives) {
        const best = new Map();
        const typedCount = index.get(alternatives[0][0])?.size ?? 0;
        for (const [term, weight] of alternatives) {
            const frequencies = index.get(term) ?? new Map();
            const rarity = Math.log((sections.length + 1 + SMOOTHING) / (Math.max(frequencies.size, typedCount) + SMOOTHING));
            for (const [section, frequency] of frequencies) {
                best.set(section, Math.max(best.get(section) ?? 0, (weight * rarity * frequency) / (frequency + SATURATION)));
            }
        }
        for (const [section, score] of best) scores.set(section, (scores.get(section) ?? 0) + score);
    }

    const stockSearch = elasticlunr.Index.prototype.search;
    elasticlunr.Index.prototype.search = function (query, options) {
        if (!index) prepare(this.documentStore.docs);

        const terms = words(query.replace(BOILERPLATE, " ").replace(VALUES, " ").toLowerCase().replace(/\b[a-z]{6,30}\b/g, splitCompound));
        const scores = new Map();
        for (const term of new Set(terms)) addScores(scores, variants(term, term === terms.at(-1)));
        for (const pair of new Set(pairs(terms))) addScores(scores, [[pair, WEIGHT.pair]]);
        if (!scores.size) return stockSearch.call(this, query, options);
        weighTopics(scores, terms);

        const byScore = (a, b) => b.score - a.score;
        const results = [...scores].map(([doc, score]) => ({ ref: doc.id, doc, score })).sort(byScore);
        const phrase = query.trim().toLowerCase();
        const pageWeights = new Map();
        for (const result of results) {
            // A pasted error, such as "Vault is sealed", may consist of common words.
            if (phrase.includes(" ") && result.doc.title.toLowerCase().includes(phrase)) result.score *= WEIGHT.quotedTitle;
            if (!result.doc.body) result.score /= 2;
            const url = window.search.doc_urls[result.ref];
            const page = url.split("#")[0];
            if (!BACKGROUND.test(page) && !RELEASE_NOTES.test(url)) continue;
            // Endpoints of one mount share most fields, and would fill the first results.
            const weight = pageWeights.get(page) ?? WEIGHT.background;
            result.score *= weight;
            pageWeights.set(page, weight * WEIGHT.repeatedPage);
        }
        return results.sort(byScore);
    };
})();
