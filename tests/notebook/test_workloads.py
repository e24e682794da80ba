"""Common libraries give their local results on warm workers, whose tasks install the packages themselves."""

from conftest import wait_until

# Where a task's packages are. The kernel's are elsewhere.
TASK_ENVIRONMENT = "/.task/venv"


def test_grid_search_has_the_local_scores(kernel):
    kernel.run("""
        import joblib
        from sklearn.datasets import load_digits
        from sklearn.model_selection import GridSearchCV
        from sklearn.svm import SVC

        class RecordingSVC(SVC):
            def fit(self, X, y):
                with open(SHARED / "fits", "a") as file:
                    print(sys.prefix, file=file)
                return super().fit(X, y)

        X, y = load_digits(return_X_y=True)
        grid = {"C": [0.1, 1, 10], "gamma": [0.0001, 0.001, 0.01]}
        local = GridSearchCV(SVC(), grid, cv=5).fit(X, y)
    """)
    kernel.run("""
        pool = raftsman.Executor(max_workers=2, requirements="../search.txt", **OPTIONS)
        with joblib.parallel_config(backend=pool.joblib_backend()):
            remote = GridSearchCV(RecordingSVC(), grid, cv=5, n_jobs=-1, error_score="raise").fit(X, y)
    """)

    for fold in range(5):
        scores = f"cv_results_['split{fold}_test_score'].tolist()"
        assert kernel.value(f"remote.{scores}") == kernel.value(f"local.{scores}")
    assert kernel.value("remote.best_params_") == kernel.value("local.best_params_")
    # scikit-learn fits the best candidate again, in the kernel.
    fits = kernel.value("(SHARED / 'fits').read_text().splitlines()")
    assert fits == [TASK_ENVIRONMENT] * 9 * 5 + [kernel.value("sys.prefix")]


def test_an_optuna_study_has_the_local_trials(kernel):
    kernel.run("""
        import optuna
        from sklearn.datasets import load_digits
        from sklearn.model_selection import cross_val_score
        from sklearn.svm import SVC

        X, y = load_digits(return_X_y=True)
        space = {
            "C": optuna.distributions.FloatDistribution(0.01, 100, log=True),
            "gamma": optuna.distributions.FloatDistribution(0.00001, 0.01, log=True),
        }

        def objective(params):
            return cross_val_score(SVC(**params), X[:600], y[:600], cv=3).mean(), sys.prefix

        def optimize(map):
            study = optuna.create_study(direction="maximize", sampler=optuna.samplers.TPESampler(seed=1))
            for _ in range(6):
                trials = [study.ask(space) for _ in range(4)]
                for trial, (score, prefix) in zip(trials, map(objective, [trial.params for trial in trials])):
                    trial.set_user_attr("prefix", prefix)
                    study.tell(trial, score)
            return study.trials

        local = optimize(map)
    """)
    kernel.run("""
        with raftsman.Executor(max_workers=2, requirements="../search.txt", **OPTIONS) as pool:
            remote = optimize(pool.map)
    """)

    results = "[[trial.params, trial.value] for trial in {}]"
    assert kernel.value(results.format("remote")) == kernel.value(results.format("local"))
    assert kernel.value("[trial.user_attrs['prefix'] for trial in remote]") == [TASK_ENVIRONMENT] * 24


def test_each_worker_loads_the_model_once(kernel, shared):
    kernel.run("""
        import itertools
        import numpy
        from sentence_transformers import SentenceTransformer

        MODEL = "sentence-transformers/all-MiniLM-L6-v2"
        people = "baker pilot nurse farmer judge painter sailor teacher miner dancer".split()
        verbs = "bought lost found painted sold repaired borrowed hid dropped cleaned".split()
        things = "bicycle piano ladder kettle map boat lamp coat clock camera".split()
        sentences = [f"The {person} {verb} a {thing}." for person, verb, thing in itertools.product(people, verbs, things)]

        def load(name):
            global model
            model = SentenceTransformer(name, device="cpu")
            with open(SHARED / "loads", "a") as file:
                print(os.environ["JOB_COMPLETION_INDEX"], sys.prefix, file=file)

        def embed(sentence):
            return model.encode(sentence)
    """)
    kernel.run("""
        pool = raftsman.Executor(max_workers=2, initializer=load, initargs=[MODEL], requirements="../embed.txt", **OPTIONS)
        futures = pool.submit_many(embed, sentences[:10])
        embeddings = [future.result() for future in futures]
    """)
    loads = shared / "loads"
    wait_until("both workers have the model", lambda: len(loads.read_text().splitlines()) >= 2)
    kernel.run("""
        futures = pool.submit_many(embed, sentences[10:])
        embeddings = numpy.array(embeddings + [future.result() for future in futures])
        pool.shutdown()
    """)
    kernel.run("local = SentenceTransformer(MODEL, device='cpu').encode(sentences)")

    assert sorted(loads.read_text().splitlines()) == [f"0 {TASK_ENVIRONMENT}", f"1 {TASK_ENVIRONMENT}"]
    assert kernel.value("sorted({future.index for future in futures})") == [0, 1]
    assert kernel.value("embeddings.shape") == [1000, 384]
    # The local run pads the sentences of a batch, which changes the rounding.
    assert kernel.value("float(abs(embeddings - local).max())") < 1e-5
    assert kernel.value("(embeddings @ local.T).argmax(axis=1).tolist()") == list(range(1000))
