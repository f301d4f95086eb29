//! Texts of jobs.

texts! {
    after: "After", "다음 작업 후:", "在以下作业之后：", "次のジョブの後:";
    attempts: "Attempts", "시도", "尝试次数", "試行回数";
    by_parents: "After other jobs", "다른 작업 후", "在其他作业之后", "他のジョブの後";
    confirm_kill_runs: "All active runs are stopped. Volumes are kept, and files outside them are lost.", "진행 중인 모든 실행이 중지됩니다. 볼륨은 유지되고 그 밖의 파일은 사라집니다.", "所有正在进行的运行都将停止。卷会保留，卷以外的文件将丢失。", "進行中の実行をすべて停止します。ボリュームは保持され、それ以外のファイルは失われます。";
    confirm_remove_job: "The job and its history are deleted, and active runs are stopped. Named volumes are kept.", "작업과 기록이 삭제되고 진행 중인 실행은 중지됩니다. 명명된 볼륨은 유지됩니다.", "作业及其历史将被删除，正在进行的运行将停止。命名卷会保留。", "ジョブとその履歴を削除し、進行中の実行を停止します。名前付きボリュームは保持されます。";
    create: "Create", "만들기", "创建", "作成";
    create_job: "Create job", "작업 만들기", "创建作业", "ジョブを作成";
    dependent_jobs: "Dependent jobs", "이 작업을 기다리는 작업", "等待它的作业", "これを待つジョブ";
    disable: "Disable", "끄기", "停用", "無効にする";
    disabled: "Disabled", "꺼짐", "已停用", "無効";
    duration_label: "Duration", "소요 시간", "用时", "所要時間";
    enable: "Enable", "켜기", "启用", "有効にする";
    job_dependencies: "Job dependencies", "작업 간 의존 관계", "作业之间的依赖关系", "ジョブの依存関係";
    jobs_hint: "Commands that run to completion", "완료될 때까지 실행되는 명령", "运行至结束的命令", "完了まで実行されるコマンド";
    last_run: "Last run", "마지막 실행", "上次运行", "前回の実行";
    next_run: "Next run", "다음 실행", "下次运行", "次回の実行";
    no_jobs: "No jobs yet", "아직 작업이 없습니다", "还没有作业", "ジョブはまだありません";
    no_jobs_hint: "A job runs on a schedule, after other jobs, or on demand.", "작업은 일정에 따라, 다른 작업 후에, 또는 요청 시 실행됩니다.", "作业可按计划、在其他作业之后或按需运行。", "ジョブはスケジュール、他のジョブの後、または手動で実行されます。";
    not_run_yet: "Not run yet", "아직 실행되지 않음", "尚未运行", "未実行";
    on_demand: "On demand", "요청 시", "按需", "手動";
    output: "Output", "출력", "输出", "出力";
    owner: "Owner", "담당자", "负责人", "担当者";
    parent_jobs: "Parent jobs", "상위 작업", "父作业", "親ジョブ";
    retries: "Retries", "재시도", "重试次数", "再試行";
    run_now: "Run now", "지금 실행", "立即运行", "今すぐ実行";
    runs: "Runs", "실행 기록", "运行记录", "実行履歴";
    runs_left(count): "Runs left: {count}", "남은 실행: {count}회", "剩余 {count} 次", "残り {count} 回";
    schedule: "Schedule", "일정", "计划", "スケジュール";
    search_jobs: "Search jobs", "작업 검색", "搜索作业", "ジョブを検索";
    shown_above: "Shown above", "위에 표시됨", "显示在上方", "上に表示中";
    stop_runs: "Stop runs", "실행 중지", "停止运行", "実行を停止";
    succeeded: "Succeeded", "성공", "成功", "成功";
    time_zone: "Time zone", "시간대", "时区", "タイムゾーン";
    trigger_hint: "Enter a schedule (cron or ISO 8601) or parent jobs. Without either, the job runs on demand.", "일정(cron 또는 ISO 8601)이나 상위 작업을 입력하세요. 둘 다 없으면 요청 시 실행됩니다.", "请输入计划（cron 或 ISO 8601）或父作业。两者都不填则按需运行。", "スケジュール (cron または ISO 8601) か親ジョブを入力します。どちらもない場合は手動で実行します。";
    unknown_result: "Result unknown", "결과를 알 수 없음", "结果未知", "結果不明";
    unreported: "Result not yet reported", "종료가 아직 보고되지 않음", "尚未报告结束", "終了は未報告";
    view_output: "View output", "출력 보기", "查看输出", "出力を表示";
}
