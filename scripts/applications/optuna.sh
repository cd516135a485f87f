# shellcheck shell=bash
# Optuna (Python): four workers share one study.
from_pypi optuna==5.1.0
storage=postgresql+psycopg2://$ADDRESS
optuna create-study --study-name best --storage "$storage"
together python -c "import optuna
study = optuna.load_study(study_name='best', storage='$storage')
study.optimize(lambda trial: trial.suggest_float('x', -9, 9) ** 2, n_trials=15)"
expect '60|60' "SELECT count(*), count(DISTINCT number) FROM trials WHERE state = 'COMPLETE'"
optuna best-trial --study-name best --storage "$storage"
